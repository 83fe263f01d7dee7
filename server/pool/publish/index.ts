/** Publishes pool maps to watching clients. */
export { PUBLISH_LIMITS, type PublishLimits } from './limits.js'
export { createPublisher, type PoolReader, Publisher } from './publisher.js'
