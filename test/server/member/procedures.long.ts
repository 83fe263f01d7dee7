/** Every documented procedure, on several cluster sizes, with each step also forgotten and repeated. */
import t from '#tap'
import { scaled } from '../../support/effort.js'
import { sweep } from './procedures.js'

sweep(t, scaled([1, 3, 5], [1, 3]))
