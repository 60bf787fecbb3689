// Package config loads a host's local settings, such as its port, data directory and logging.
// None of them is replicated.
//
// The order of precedence is flag, environment variable, file, default. The settings table
// defines each value's key, flag, variable and validation in one place. The configuration is
// read-only after Load. All problems are reported together, each under the name that the user
// set it by.
package config

import (
	"path/filepath"
	"runtime"
)

// Version is the version of the file's format.
const Version = 1

// DefaultListen is the default listen address.
const DefaultListen = ":7790"

// Config is the configuration of one host.
type Config struct {
	// Version is the file format version: 1.
	Version int `yaml:"version"`

	// Name is the host's name at enrollment; "" is the host name of the system.
	Name string `yaml:"name,omitempty"`

	// Listen is the "host:port" for TCP and UDP. An empty host means all addresses.
	Listen string `yaml:"listen"`

	// Advertise is the "ip:port" that other hosts connect to. If empty, it is detected from the route.
	Advertise string `yaml:"advertise,omitempty"`

	// DataDir holds keys, journal and replicated state.
	DataDir string `yaml:"data-dir"`

	// Socket is the path of the local socket; "" is DefaultSocket for
	// the default data directory and fleet.sock inside any other.
	Socket string `yaml:"socket,omitempty"`

	// Log configures logging.
	Log Log `yaml:"log"`

	// Commands limits each command's resources.
	Commands Commands `yaml:"commands"`

	// DiskBudget limits the total size of blobs, journal and recordings, such as "1GiB". The
	// oldest blobs are evicted to stay within it.
	DiskBudget string `yaml:"disk-budget"`

	// AuditRetention is for how many days a voter keeps audit lines, such as "730d"; "" is 365.
	AuditRetention string `yaml:"audit-retention,omitempty"`

	// InhibitorWait is how long a shutdown inhibitor delays a reboot, such as "30m"; "" is 10m.
	InhibitorWait string `yaml:"inhibitor-wait,omitempty"`

	// Metrics is the "ip:port" that serves Prometheus metrics and a health check over
	// unauthenticated HTTP. Empty disables it.
	Metrics string `yaml:"metrics,omitempty"`

	// Parameters is the loopback "ip:port" of the SSM-compatible parameter endpoint, or "none".
	// The port is below 1024 so that unprivileged accounts cannot bind it.
	Parameters string `yaml:"parameters"`

	// Upgrade holds this host's requirements for a new agent binary.
	Upgrade Upgrade `yaml:"upgrade,omitempty"`

	// Sessions holds this host's session policy.
	Sessions Sessions `yaml:"sessions,omitempty"`

	// AskFrom is the number of targets at which an interactive "fleet run" prompts for
	// confirmation, or "none"; "" is DefaultAskFrom. The setting of the responding voter applies.
	AskFrom string `yaml:"ask-from,omitempty"`

	// RaftMultiplier scales a voter's Raft timeouts, for slow links and busy machines; "" is 1.
	RaftMultiplier string `yaml:"raft-multiplier,omitempty"`

	sources  map[string]string // source of each value, by key
	lines    map[string]int    // line number in the file, by key
	file     string            // path of the file that was read; "" for none
	problems []problem         // structural errors in the file
}

// Log configures logging.
type Log struct {
	Level  string `yaml:"level"`  // debug, info, warn or error
	Format string `yaml:"format"` // text or json
}

// Default returns the default configuration.
func Default() *Config {
	return &Config{
		Version: Version,
		Listen:  DefaultListen,
		DataDir: DefaultDataDir,
		Log:     Log{Level: "info", Format: "text"},
		// Low enough to contain a fork bomb or memory leak, and high enough for a package build with
		// hundreds of processes.
		Commands:   Commands{MaxProcesses: "4096", MaxMemory: "80%", MaxCPU: None},
		DiskBudget: "1GiB",
		Parameters: defaultParameters(),
		sources:    map[string]string{},
		lines:      map[string]int{},
	}
}

// defaultParameters enables the endpoint only on Linux, where the agent can identify the calling user.
func defaultParameters() string {
	if runtime.GOOS != "linux" {
		return None
	}
	return "127.0.0.1:779"
}

// ParametersAddress returns Parameters, or "" if the endpoint is disabled.
func (c *Config) ParametersAddress() string {
	if c.Parameters == None {
		return ""
	}
	return c.Parameters
}

// InventoryDir returns the directory for custom inventory. It is next to the configuration
// file if the data directory is the default, and inside the data directory otherwise.
func (c *Config) InventoryDir() string {
	if filepath.Clean(c.DataDir) == filepath.Clean(DefaultDataDir) {
		return filepath.Join(filepath.Dir(DefaultFile), "inventory")
	}
	return filepath.Join(c.DataDir, "inventory")
}
