import t from '#tap'
import { SEED } from '../support/seed.js'
import { defineKillTest } from './define-kill-test.js'

t.setTimeout(600_000)
defineKillTest(40, SEED)
