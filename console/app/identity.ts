/** The caller's identity. Permissions only decide what the page offers: the server enforces them. */

import { type Rights, rightsOfRules, VERBS, type Verb } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import { createContext } from 'preact'
import { useContext, useMemo } from 'preact/hooks'

export type Identity = Pick<Body<'WhoAmI'>, 'access' | 'principal' | 'roles' | 'rules' | 'cluster'>

export const IdentityContext = createContext<Identity>({
  access: 'on',
  principal: '',
  roles: [],
  rules: [],
  cluster: { id: '', displayName: null },
})

/** Enough of an ID to tell clusters apart. */
const ID_CHARS = 8

/** The cluster's name, or else the start of its ID. */
export function useClusterName(): string {
  const { cluster } = useContext(IdentityContext)
  return cluster.displayName ?? cluster.id.slice(0, ID_CHARS)
}

export function useRights(): Rights {
  const { access, rules } = useContext(IdentityContext)
  return useMemo(() => rightsOfRules(access === 'off' ? [{ prefix: '', verbs: VERBS }] : rules), [access, rules])
}

/** Returns a function that tests whether the caller has `verb` on `name`; without a name, on everything. */
export function useMay(): (verb: Verb, name?: string) => boolean {
  const rights = useRights()
  return (verb, name = '') => rights.may(verb, name)
}
