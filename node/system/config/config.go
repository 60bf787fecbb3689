// Package config loads a host's local settings, such as its port, data directory and logging.
// None of them is replicated.
//
// The order of precedence is flag, environment variable, file, default. The settings table
// defines each value's key, flag, variable and validation in one place. The configuration is
// read-only after Load. All problems are reported together, each under the name that the user
// set it by.
package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/private"
)

// Version is the version of the file's format.
const Version = 1

// DefaultListen is the default listen address.
const DefaultListen = ":7790"

const maxFile = 64 << 10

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
		check:   validatorFromParser(func(v string) (uint64, error) { return parseMemory(v, 1<<40) }),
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

// fromDataDir is the source reported for a socket path derived from the data directory.
const fromDataDir = "from data-dir"

// Sources is where Load looks.
type Sources struct {
	// File is the path of the configuration file. One that does not exist is
	// an error only when FileRequired.
	File         string
	FileRequired bool

	// Getenv looks up an environment variable.
	Getenv func(string) string

	// Flags are the flags that were given, by name.
	Flags map[string]string
}

// Load reads all sources and validates the result.
func Load(s Sources) (*Config, error) {
	c, err := Read(s)
	if err != nil {
		return nil, err
	}
	if err := c.Validate(); err != nil {
		return nil, err
	}
	return c, nil
}

// Read is Load without validation. It fails only if a source cannot be read.
func Read(s Sources) (*Config, error) {
	c := Default()
	if s.File != "" {
		b, err := readFile(s.File)
		switch {
		case errors.Is(err, fs.ErrNotExist) && !s.FileRequired:
		case err != nil:
			return nil, fleet.Errorf(fleet.Invalid, "configuration file %s: %w", s.File, err)
		default:
			if err := c.merge(b, s.File); err != nil {
				return nil, err
			}
		}
	}

	for _, set := range settings {
		if s.Getenv != nil {
			if v := s.Getenv(set.env); v != "" {
				*set.field(c) = v
				c.sources[set.key] = set.env
			}
		}
		if v, ok := s.Flags[set.flag]; ok && set.flag != "" {
			*set.field(c) = v
			c.sources[set.key] = "--" + set.flag
		}
	}

	if c.Socket == "" {
		c.Socket = DefaultSocket
		if filepath.Clean(c.DataDir) != DefaultDataDir {
			c.Socket = filepath.Join(c.DataDir, "fleet.sock")
		}
		c.sources["socket"] = fromDataDir
	}
	return c, nil
}

// File is the configuration file that was read; "" for none.
func (c *Config) File() string { return c.file }

func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() > maxFile {
		return nil, fmt.Errorf("too large: %d bytes, the limit is %d", info.Size(), maxFile)
	}

	if path == DefaultFile { // on Windows, any user can create its directory first
		dir := filepath.Dir(path)
		why, err := private.InsecureDir(dir)
		if err != nil {
			return nil, err
		}
		if why != "" {
			return nil, fmt.Errorf("its directory is insecure: %s; if you trust its contents, run: %s", why, private.RepairCommand(dir))
		}
	}
	return os.ReadFile(path)
}

// Source returns where a key's value came from: a file, "FLEET_…", "--flag" or "default".
func (c *Config) Source(key string) string {
	if s, ok := c.sources[key]; ok {
		return s
	}
	return "default"
}

// Validate reports all problems in one error of kind Invalid, sorted by line number.
func (c *Config) Validate() error {
	problems := c.allProblems()
	if len(problems) == 0 {
		return nil
	}

	var texts []string
	elsewhere := false
	for _, p := range problems {
		texts = append(texts, p.text)
		elsewhere = elsewhere || p.line == 0
	}

	where := "configuration"
	if !elsewhere || len(c.problems) > 0 {
		where = "configuration file " + c.file
	}
	if len(texts) == 1 {
		return fleet.Errorf(fleet.Invalid, "%s: %s", where, texts[0])
	}
	return fleet.Errorf(fleet.Invalid, "%s: %d problems:\n  %s", where, len(texts), strings.Join(texts, "\n  "))
}

// allProblems returns all problems, sorted by line number.
func (c *Config) allProblems() []problem {
	problems := slices.Clone(c.problems)
	for _, set := range settings {
		err := set.check(*set.field(c))
		if err == nil {
			continue
		}
		p := problem{text: fmt.Sprintf("%s (%s): %s; expected %s", set.key, c.Source(set.key), err, set.allowed)}
		if c.Source(set.key) == c.file && c.file != "" {
			p.line = c.lines[set.key]
			p.text = fmt.Sprintf("line %d: %s: %s; expected %s", p.line, set.key, err, set.allowed)
		}
		problems = append(problems, p)
	}
	slices.SortStableFunc(problems, func(a, b problem) int { return a.line - b.line })
	return problems
}

// Problems returns the problems that Validate reports, one string each.
func (c *Config) Problems() []string {
	texts := []string{}
	for _, p := range c.allProblems() {
		texts = append(texts, p.text)
	}
	return texts
}

func optional(check func(string) error) func(string) error {
	return func(v string) error {
		if v == "" {
			return nil
		}
		return check(v)
	}
}

func oneOf(words ...string) func(string) error {
	return func(v string) error {
		if slices.Contains(words, v) {
			return nil
		}
		return fmt.Errorf("invalid value %.40q", v)
	}
}

func splitAddress(v string) (string, error) {
	host, port, err := net.SplitHostPort(v)
	if err != nil {
		return "", fmt.Errorf("%.80q is not host:port", v)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return "", fmt.Errorf("%.80q: the port is not a number from 1 to 65535", v)
	}
	return host, nil
}

func checkListen(v string) error {
	host, err := splitAddress(v)
	if err != nil {
		return err
	}
	ip, _, _ := strings.Cut(host, "%") // without an IPv6 zone
	if host != "" && net.ParseIP(ip) == nil {
		return fmt.Errorf("%.80q: the host is not an IP address; leave it empty for all addresses", v)
	}
	return nil
}

func checkAdvertise(v string) error {
	// Node records hold IP addresses, which would go stale if a DNS name changed.
	addr, err := netip.ParseAddrPort(v)
	if err != nil || addr.Port() == 0 || addr.Addr().Zone() != "" {
		return fmt.Errorf("%.80q is not IP:PORT", v)
	}
	if addr.Addr().IsUnspecified() {
		return fmt.Errorf("%.80q is not an address that other hosts can reach", v)
	}
	return nil
}

func checkParameterEndpoint(v string) error {
	if v == None {
		return nil
	}
	at, err := netip.ParseAddrPort(v)
	if err != nil || !at.Addr().IsLoopback() || at.Port() == 0 || at.Port() >= 1024 {
		return fmt.Errorf("%.80q is not a loopback address with a port below 1024", v)
	}
	return nil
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

func checkPath(v string) error {
	if !filepath.IsAbs(v) {
		return fmt.Errorf("%.200q is not an absolute path", v)
	}
	return nil
}

func checkSocket(v string) error {
	if err := checkPath(v); err != nil {
		return err
	}
	if len(v) > maxSocketPath {
		return fmt.Errorf("the path is %d bytes; the limit for a socket is %d", len(v), maxSocketPath)
	}
	return nil
}

// Bounds of the disk budget. The minimum fits the journal and a few outputs.
const (
	minBudget = 64 << 20
	maxBudget = 16 << 40
)

func checkBudget(v string) error {
	n, err := parseSize(v)
	if err != nil {
		return err
	}
	if n < minBudget || n > maxBudget {
		return fmt.Errorf("%.40q is out of range", v)
	}
	return nil
}

// InventoryDir returns the directory for custom inventory. It is next to the configuration
// file if the data directory is the default, and inside the data directory otherwise.
func (c *Config) InventoryDir() string {
	if filepath.Clean(c.DataDir) == filepath.Clean(DefaultDataDir) {
		return filepath.Join(filepath.Dir(DefaultFile), "inventory")
	}
	return filepath.Join(c.DataDir, "inventory")
}

// Budget is DiskBudget in bytes.
func (c *Config) Budget() int64 {
	n, err := parseSize(c.DiskBudget)
	if err != nil {
		n, _ = parseSize(Default().DiskBudget) // unreachable after Validate
	}
	return n
}

// parseSize parses a byte count with an optional unit.
func parseSize(v string) (int64, error) {
	units := []struct {
		name string
		size int64
	}{
		{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40},
		{"K", 1 << 10}, {"M", 1 << 20}, {"G", 1 << 30}, {"T", 1 << 40}, {"B", 1}, {"", 1},
	}
	for _, u := range units {
		digits, ok := strings.CutSuffix(v, u.name)
		if !ok {
			continue
		}
		n, err := strconv.ParseInt(strings.TrimSpace(digits), 10, 64)
		if err != nil || n < 0 || n > maxBudget/u.size {
			return 0, fmt.Errorf("%.40q is not a size such as 500MiB or 2GiB", v)
		}
		return n * u.size, nil
	}
	return 0, fmt.Errorf("%.40q is not a size such as 500MiB or 2GiB", v)
}
