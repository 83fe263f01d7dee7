export { Gateway, type GatewayOptions } from './gateway.js'
export { TrustedProxies } from './trusted-proxies.js'
