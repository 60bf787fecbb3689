package sessionwire

// ServerVersion must start with "OpenSSH". Otherwise ssh does not report that its
// output was closed, and "ssh HOST yes | head -1" never returns.
const ServerVersion = "SSH-2.0-OpenSSH_compatible_fleet"

// ClientVersion identifies fleet's client, for which the host limits the wait for output after
// a command exits.
const ClientVersion = "SSH-2.0-fleet"

// PlainShellRequest is a channel request that turns off bash's bracketed paste. Programs that type
// into a session, such as Ansible, fail on its escape codes.
const PlainShellRequest = "plain-shell@fleet"
