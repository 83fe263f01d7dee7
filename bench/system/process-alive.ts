/** Whether there is a process with this id. What is named after its maker can be taken away once he is gone. */
export function lives(pid: number): boolean {
  try {
    process.kill(pid, 0)
    return true
  } catch {
    return false
  }
}
