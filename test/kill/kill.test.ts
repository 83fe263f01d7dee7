/** Two kills of a real server. kill.soak.ts and `npm run kill` run more rounds. */
import { defineKillTest } from './define-kill-test.js'

defineKillTest(2, 1)
