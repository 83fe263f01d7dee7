import { killMidway, resize } from '../support/resize-scenarios.js'

resize(1)
killMidway(3)
