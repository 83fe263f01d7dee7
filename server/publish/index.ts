/** Publishes pool maps to watching clients. */
export { PUBLISH_LIMITS, type PublishLimits } from './limits.js'
export { createPublisher, type PoolReader, type PoolWatch, Publisher, type PublisherOptions } from './publisher.js'
