import { resize } from '../support/resize-scenarios.js'

resize(1)
