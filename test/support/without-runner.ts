/**
 * A command prefix that removes the test runner's loader and coverage hooks from NODE_OPTIONS. They triple startup time
 * and break some programs. `env` execs the command, so the PID is the command's.
 */
export const WITHOUT_RUNNER = ['/usr/bin/env', '-u', 'NODE_OPTIONS'] as const
