/** Explains the endings that a session's user did not choose. See docs/reference/session.md. */
export const endings: Record<string, string> = {
  denied: "The host's login policy rejected the account.",
  "idle-timeout": "The session was idle for too long.",
  "time-limit": "The session reached its time limit.",
  killed: "An operator killed the session.",
  revoked: "The operator's permission for the session was revoked.",
  expired: "The operator's access expired, or they logged out.",
  "cut-off": "The host could not confirm the operator's access with the voters.",
  "agent-stopped": "The host's agent was stopped, restarted or upgraded.",
  "agent-crashed": "The agent or its host crashed.",
  "recording-failed": "The voters could not store the recording.",
  "login-lost": "The login process failed or was killed on the host.",
};
