import t from '#tap'
import { straceMissing } from '../../../system/chaos/strace.js'
import { hangDisks } from '../support/hung-disk.js'

t.test('a leader or follower with a hung disk still responds', { skip: straceMissing() ?? false }, hangDisks)
