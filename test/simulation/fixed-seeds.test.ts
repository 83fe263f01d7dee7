import { playWorlds } from './slice.js'

playWorlds({ first: 1, worlds: 5, twice: 1 })
