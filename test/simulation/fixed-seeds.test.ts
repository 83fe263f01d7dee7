import { testSeeds } from './slice.js'

testSeeds({ first: 1, count: 5, twice: 1 })
