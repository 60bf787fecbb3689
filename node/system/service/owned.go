package service

// This file relates running services to the files of a package.

import (
	"context"
	"os"
	"path"
	"path/filepath"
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

// MainPrograms returns the file that the main process of each service executes. proc is the path of /proc.
// A service that has no main process, or has just ended, is left out.
func (c Client) MainPrograms(ctx context.Context, proc string, services []string) (map[string]string, error) {
	units, err := c.ShowAll(ctx, "Id,MainPID", services)
	programs := map[string]string{}
	for name, u := range units {
		if program, err := os.Readlink(filepath.Join(proc, u["MainPID"], "exe")); err == nil {
			programs[name] = strings.TrimSuffix(program, " (deleted)") // an earlier update has replaced it
		}
	}
	return programs, err
}

// RunFrom returns the services whose main program is among the files. Its package need not be that
// of the unit: on Debian, postgresql-common has the unit, and postgresql-15 the server.
func RunFrom(files []string, programs map[string]string) (services []string) {
	// A package may list /sbin/sshd on a system where /sbin is a link to /usr/sbin.
	withoutUsr := func(file string) string { return strings.TrimPrefix(file, "/usr") }

	for name, program := range programs {
		if slices.ContainsFunc(files, func(file string) bool { return withoutUsr(file) == withoutUsr(program) }) {
			services = append(services, name)
		}
	}
	return services
}
