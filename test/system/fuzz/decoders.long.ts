/** No input makes a decoder crash, hang or throw anything but its own error. */
import t from '#tap'
import { scaled } from '../../support/effort.js'
import { fuzzDecoders } from './fuzz-decoders.js'

fuzzDecoders(t, scaled(3_000), Number.POSITIVE_INFINITY)
