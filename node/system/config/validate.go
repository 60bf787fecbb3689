package config

// This file validates a Config, and has the general checks that the settings table refers to. All
// problems are reported together, each with the line, variable or flag that caused it.

import (
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
)

// Validate reports all problems in one error of kind Invalid, sorted by line number.
func (c *Config) Validate() error {
	problems := c.allProblems()
	if len(problems) == 0 {
		return nil
	}

	var texts []string
	allInFile := true
	for _, p := range problems {
		texts = append(texts, p.text)
		if p.line == 0 { // a flag or variable has no line number
			allInFile = false
		}
	}

	where := "configuration"
	fileIsMalformed := len(c.problems) > 0
	if allInFile || fileIsMalformed {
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
	const firstUnprivilegedPort = 1024
	at, err := netip.ParseAddrPort(v)
	if err != nil || !at.Addr().IsLoopback() || at.Port() == 0 || at.Port() >= firstUnprivilegedPort {
		return fmt.Errorf("%.80q is not a loopback address with a port below 1024", v)
	}
	return nil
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

// checkMemoryLimit validates a size or a percentage without consulting this host's memory.
func checkMemoryLimit(v string) error {
	const assumedHostMemory = 1 << 40
	_, err := parseMemory(v, assumedHostMemory)
	return err
}
