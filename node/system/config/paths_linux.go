package config

// Default locations. Only tests change them, to stay away from an installed agent.
var (
	DefaultFile    = "/etc/fleet/fleet.yaml"
	DefaultDataDir = "/var/lib/fleet"
	DefaultSocket  = "/run/fleet/fleet.sock"
)

const maxSocketPath = 107 // size of sun_path without the NUL
