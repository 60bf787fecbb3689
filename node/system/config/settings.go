package config

// This file lists every setting with its key in the configuration file, its flag, its environment
// variable and its validation. Read and Validate both work from this table.

import (
	"fmt"

	"fleet/node/fleet"
)

// setting defines one value's sources and validation.
type setting struct {
	key     string // dotted key in the file
	flag    string // "" if there is no flag
	env     string
	field   func(*Config) *string
	check   func(value string) error
	allowed string // describes the valid values in error messages
}

var settings = []setting{
	{
		key:     "name",
		flag:    "node-name",
		env:     "FLEET_NAME",
		field:   func(c *Config) *string { return &c.Name },
		check:   optional(fleet.CheckNodeName),
		allowed: "a host name of at most 253 characters",
	},
	{
		key:     "listen",
		flag:    "listen",
		env:     "FLEET_LISTEN",
		field:   func(c *Config) *string { return &c.Listen },
		check:   checkListen,
		allowed: "IP:PORT, or :PORT for all addresses",
	},
	{
		key:     "advertise",
		flag:    "advertise",
		env:     "FLEET_ADVERTISE",
		field:   func(c *Config) *string { return &c.Advertise },
		check:   optional(checkAdvertise),
		allowed: "the IP:PORT at which other hosts reach this host",
	},
	{
		key:     "data-dir",
		flag:    "data-dir",
		env:     "FLEET_DATA_DIR",
		field:   func(c *Config) *string { return &c.DataDir },
		check:   checkPath,
		allowed: "an absolute path",
	},
	{
		key:     "socket",
		flag:    "socket",
		env:     "FLEET_SOCKET",
		field:   func(c *Config) *string { return &c.Socket },
		check:   optional(checkSocket),
		allowed: fmt.Sprintf("an absolute path of at most %d bytes", maxSocketPath),
	},
	{
		key:     "log.level",
		flag:    "log-level",
		env:     "FLEET_LOG_LEVEL",
		field:   func(c *Config) *string { return &c.Log.Level },
		check:   oneOf("debug", "info", "warn", "error"),
		allowed: "debug, info, warn or error",
	},
	{
		key:     "log.format",
		flag:    "log-format",
		env:     "FLEET_LOG_FORMAT",
		field:   func(c *Config) *string { return &c.Log.Format },
		check:   oneOf("text", "json"),
		allowed: "text or json",
	},
	{
		key:     "commands.max-processes",
		env:     "FLEET_COMMANDS_MAX_PROCESSES",
		field:   func(c *Config) *string { return &c.Commands.MaxProcesses },
		check:   validatorFromParser(parseProcesses),
		allowed: "a number of processes, or none",
	},
	{
		key:     "commands.max-memory",
		env:     "FLEET_COMMANDS_MAX_MEMORY",
		field:   func(c *Config) *string { return &c.Commands.MaxMemory },
		check:   checkMemoryLimit,
		allowed: "a size, a percentage of the host's memory such as 80%, or none",
	},
	{
		key:     "commands.max-cpu",
		env:     "FLEET_COMMANDS_MAX_CPU",
		field:   func(c *Config) *string { return &c.Commands.MaxCPU },
		check:   validatorFromParser(parseCPU),
		allowed: "a number of CPUs such as 1.5, or none",
	},
	{
		key:     "upgrade.signers",
		env:     "FLEET_UPGRADE_SIGNERS",
		field:   func(c *Config) *string { return &c.Upgrade.Signers },
		check:   validatorFromParser(parseSigners),
		allowed: "comma-separated operator public keys (ed25519:...)",
	},
	{
		key:     "sessions.auditors",
		env:     "FLEET_SESSIONS_AUDITORS",
		field:   func(c *Config) *string { return &c.Sessions.Auditors },
		check:   validatorFromParser(parseAuditors),
		allowed: "comma-separated age public keys (age1...)",
	},
	{
		key:     "sessions.recording",
		env:     "FLEET_SESSIONS_RECORDING",
		field:   func(c *Config) *string { return &c.Sessions.Recording },
		check:   optional(oneOf(recordingRequired)),
		allowed: "\"required\" or no value",
	},
	{
		key:     "sessions.syslog",
		env:     "FLEET_SESSIONS_SYSLOG",
		field:   func(c *Config) *string { return &c.Sessions.Syslog },
		check:   validatorFromParser(parseSwitch),
		allowed: switchValues,
	},
	{
		key:     "sessions.remote-forwarding",
		env:     "FLEET_SESSIONS_REMOTE_FORWARDING",
		field:   func(c *Config) *string { return &c.Sessions.RemoteForwarding },
		check:   validatorFromParser(parseSwitch),
		allowed: switchValues,
	},
	{
		key:     "sessions.agent-forwarding",
		env:     "FLEET_SESSIONS_AGENT_FORWARDING",
		field:   func(c *Config) *string { return &c.Sessions.AgentForwarding },
		check:   validatorFromParser(parseSwitch),
		allowed: switchValues,
	},
	{
		key:     "metrics",
		env:     "FLEET_METRICS",
		field:   func(c *Config) *string { return &c.Metrics },
		check:   optional(checkListen),
		allowed: "IP:PORT for Prometheus, such as 127.0.0.1:7791",
	},
	{
		key:     "parameters",
		env:     "FLEET_PARAMETERS",
		field:   func(c *Config) *string { return &c.Parameters },
		check:   checkParameterEndpoint,
		allowed: "IP:PORT on loopback with a port below 1024, or none",
	},
	{
		key:     "disk-budget",
		flag:    "disk-budget",
		env:     "FLEET_DISK_BUDGET",
		field:   func(c *Config) *string { return &c.DiskBudget },
		check:   checkBudget,
		allowed: "64MiB to 16TiB",
	},
	{
		key:     "audit-retention",
		env:     "FLEET_AUDIT_RETENTION",
		field:   func(c *Config) *string { return &c.AuditRetention },
		check:   optional(validatorFromParser(parseRetention)),
		allowed: "1d to 36500d",
	},
	{
		key:     "inhibitor-wait",
		env:     "FLEET_INHIBITOR_WAIT",
		field:   func(c *Config) *string { return &c.InhibitorWait },
		check:   optional(validatorFromParser(parseInhibitorWait)),
		allowed: "0s to 24h",
	},
	{
		key:     "ask-from",
		env:     "FLEET_ASK_FROM",
		field:   func(c *Config) *string { return &c.AskFrom },
		check:   optional(validatorFromParser(parseAskFrom)),
		allowed: "a number of hosts (1 or more), or none",
	},
	{
		key:     "raft-multiplier",
		env:     "FLEET_RAFT_MULTIPLIER",
		field:   func(c *Config) *string { return &c.RaftMultiplier },
		check:   optional(validatorFromParser(parseRaftMultiplier)),
		allowed: fmt.Sprintf("a whole number from 1 to %d", maxRaftMultiplier),
	},
}
