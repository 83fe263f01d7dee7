/** Assembles the services that a member runs on top of its replica. */

export { SEND_BUFFERS } from '../../api/session/index.js'
export { createServices, Services, type ServicesOptions, type ServicesSettings } from './services.js'
