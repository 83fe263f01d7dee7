import { testSlice } from './slice.js'

testSlice(4)
