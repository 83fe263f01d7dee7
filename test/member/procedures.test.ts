import t from '#tap'
import { scaled } from '../support/effort.js'
import { sweep } from './procedures.js'

sweep(t, { sizes: scaled([1, 3], [1]), mistakes: false })
