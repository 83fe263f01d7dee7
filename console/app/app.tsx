/** The root component: identifies the caller, then shows the sign-in form or the console. */
import type { JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { setCredential } from '../api/credential.js'
import { refreshAll, useOutage, usePoll } from '../api/use-poll.js'
import { Loaded } from '../ui/loaded.js'
import { forgetFilters } from './filters.js'
import { type Identity, IdentityContext } from './identity.js'
import { Shell } from './shell.js'
import { SignIn } from './sign-in.js'

const IDENTITY_INTERVAL_MS = 10_000

export function App(): JSX.Element {
  // A new key discards everything that was read with the previous credential.
  const [generation, setGeneration] = useState(0)
  const changeCredential = (credential: string | null): void => {
    setCredential(credential)
    forgetFilters()
    setGeneration(generation + 1)
  }
  return <Session key={generation} changeCredential={changeCredential} />
}

function Session({ changeCredential }: { changeCredential: (credential: string | null) => void }): JSX.Element {
  const poll = usePoll<Identity>('access/whoami', { intervalMs: IDENTITY_INTERVAL_MS })
  const outage = useOutage()
  const rejected = outage?.status === 401
  useEffect(() => {
    if (rejected) refreshAll()
  }, [rejected])
  if (poll.error?.status === 401) return <SignIn rejection={poll.error} onSubmit={changeCredential} />
  return (
    <Loaded poll={poll}>
      {(identity) => (
        <IdentityContext.Provider value={identity}>
          <Shell identity={identity} outage={outage} onSignOut={() => changeCredential(null)} />
        </IdentityContext.Provider>
      )}
    </Loaded>
  )
}
