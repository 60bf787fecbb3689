package service

// This file relates running services to the files of a package.

import (
	"context"
	"path"
	"slices"
	"strings"
)

// RunningServices returns the services that have a process, except those that follow a user's sessions.
func (c Client) RunningServices(ctx context.Context) ([]string, error) {
	names, err := c.listUnits(ctx, "service", "running")
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "user@") }), err
}

// Template returns "getty@.service" for the instance "getty@tty1.service", and any other name unchanged.
func Template(name string) string {
	prefix, _, isInstance := strings.Cut(name, "@")
	if !isInstance {
		return name
	}
	return prefix + "@" + path.Ext(name)
}

// DefinedBy returns the services whose unit file or init script is among the files.
func DefinedBy(files, services []string) (defined []string) {
	units := map[string]bool{}
	for _, file := range files {
		switch dir, name := path.Split(file); {
		case strings.HasSuffix(dir, "/systemd/system/"):
			units[name] = true
		case strings.HasSuffix(dir, "/init.d/"):
			units[name+".service"] = true
		}
	}

	for _, name := range services {
		if units[name] || units[Template(name)] {
			defined = append(defined, name)
		}
	}
	return defined
}
