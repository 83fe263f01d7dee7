import t from '#tap'
import { stopUnderLoad } from '../support/stopping.js'

t.test('a server under load exits cleanly on SIGTERM, and loses nothing', stopUnderLoad)
