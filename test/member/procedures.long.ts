/** Every documented procedure on 1, 3 and 5 members, with each step also forgotten and repeated. */
import t from '#tap'
import { sweep } from './procedures.js'

sweep(t, { sizes: [1, 3, 5], mistakes: true })
