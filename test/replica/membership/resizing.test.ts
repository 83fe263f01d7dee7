import { killMidway, resize } from '../support/resized.js'

resize(1)
killMidway(3)
