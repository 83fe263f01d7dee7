/** The groups of entry points for which quota scenarios are written. */

export const CLIENTS = ['node', 'python', 'pythonAsync'] as const
export const NODE_ADAPTERS = ['express', 'fastify', 'fetch'] as const
export const PYTHON_ADAPTERS = ['wsgi', 'asgi', 'flask', 'django', 'fastapi'] as const
export const ADAPTERS = [...NODE_ADAPTERS, ...PYTHON_ADAPTERS] as const
export const GATEWAYS = ['check', 'envoy'] as const
/** The adapters of one client share their decisions, so one of them stands for all in an event. */
export const MIDDLEWARE = ['express', 'wsgi', 'asgi'] as const
/** Those that reach the cluster through the case's proxy. */
export const LIBRARIES = [...CLIENTS, ...MIDDLEWARE] as const
export const EVERY_KIND = [...LIBRARIES, ...GATEWAYS] as const
