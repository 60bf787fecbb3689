package sessioncmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/bounded"
	"fleet/node/system/process"
)

const (
	maxSSHConfig    = 16 << 20
	sshCheckTimeout = 10 * time.Second
)

// decisiveSettings change whether ssh reaches a host, as which user, or how far it trusts the host.
var decisiveSettings = []string{
	"HostName", "ProxyCommand", "ProxyJump", "User", "UserKnownHostsFile", "StrictHostKeyChecking", "ForwardAgent", "ForwardX11",
}

// sshOverrides returns the settings for host, such as "User alice", that would take precedence
// if section were appended to an SSH configuration file.
func sshOverrides(ctx context.Context, file, section, host string) ([]string, error) {
	existing, err := bounded.ReadFile(file, maxSSHConfig)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	intended, err := sshSettings(ctx, section, host)
	if err != nil {
		return nil, err
	}
	effective, err := sshSettings(ctx, string(existing)+section, host)
	if err != nil {
		return nil, err
	}

	var overrides []string
	for _, name := range decisiveSettings {
		key := strings.ToLower(name)
		if effective[key] != intended[key] {
			overrides = append(overrides, name+" "+cmp.Or(effective[key], "none"))
		}
	}

	if !strings.Contains(section, noSharing) {
		return overrides, nil
	}

	// The section turns off sharing only while the environment selects a context.
	withContext, err := sshSettings(ctx, string(existing)+section, host, "FLEET_CONTEXT=other")
	if err != nil {
		return nil, err
	}
	if path := withContext["controlpath"]; path != "" {
		overrides = append(overrides, "ControlPath "+path)
	}
	return overrides, nil
}

// sshSettings returns the settings that a configuration gives a host, by lowercase name. It
// asks ssh, which knows how to apply Include and Match. "ssh -G" does not connect.
// variables are added to its environment, each as NAME=VALUE.
func sshSettings(ctx context.Context, config, host string, variables ...string) (map[string]string, error) {
	file, err := os.CreateTemp("", "fleet-ssh-config-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(file.Name())
	_, err = file.WriteString(config)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, sshCheckTimeout)
	defer cancel()
	command := []string{"ssh", "-G", "-F", file.Name(), "-o", "CanonicalizeHostname=no", host}
	if len(variables) > 0 {
		command = slices.Concat([]string{"env"}, variables, command)
	}
	out, err := process.UserTool(ctx, command[0], command[1:]...)
	if err != nil {
		return nil, fmt.Errorf("ssh -G %s: %w", host, err)
	}

	settings := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		settings[name] = value
	}
	return settings, nil
}
