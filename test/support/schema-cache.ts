/** Makes the Fastify apps of this process share compiled schemas. Compiling them is most of the cost of a new app. */
import { subscribe } from 'node:diagnostics_channel'
import type { FastifyInstance, FastifySchemaCompiler } from 'fastify'

type Compiler = FastifySchemaCompiler<unknown>
const validators = new Map<string, ReturnType<Compiler>>()

subscribe('fastify.initialization', (message) => {
  const { fastify } = message as { fastify: FastifyInstance }
  const setCompiler = fastify.setValidatorCompiler.bind(fastify)
  fastify.setValidatorCompiler = ((compile: Compiler) =>
    setCompiler((route) => {
      const key = JSON.stringify([route.method, route.url, route.httpPart, route.schema])
      if (!validators.has(key)) validators.set(key, compile(route))
      return validators.get(key)!
    })) as typeof setCompiler
})
