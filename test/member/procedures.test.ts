import t from '#tap'
import { sweep } from './procedures.js'

sweep(t, { sizes: [1, 3], mistakes: false })
