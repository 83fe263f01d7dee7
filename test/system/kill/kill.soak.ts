import { SEED } from '../../support/seed.js'
import { defineKillTest } from './define-kill-test.js'

defineKillTest(40, SEED)
