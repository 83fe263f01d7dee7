/** The decoder fuzz test with more rounds, maximum-size inputs, and a seed that changes with each commit. */
import t from '#tap'
import { fuzzDecoders } from './fuzz-decoders.js'

fuzzDecoders(t, 3_000, Number.POSITIVE_INFINITY)
