package config

// Default locations. macOS keeps daemon state in /var/db. /Library/Application Support is for
// applications, and its space breaks scripts that do not quote it.
var (
	DefaultFile    = "/etc/fleet/fleet.yaml"
	DefaultDataDir = "/var/db/fleet"
	DefaultSocket  = "/var/run/fleet/fleet.sock"
)

const maxSocketPath = 103 // size of sun_path without the NUL
