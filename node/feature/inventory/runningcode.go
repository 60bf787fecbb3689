package inventory

// This file lists the executables and libraries that processes have loaded, from Linux's /proc.

import (
	"os"
	"path/filepath"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// Code is an executable or library that a process has mapped.
type Code struct {
	Path, Inode      string
	Deleted          bool
	Program, Service string
}

var (
	// mappedCode matches the paths of installed software, unlike those in /home or /tmp.
	mappedCode = lazyregexp.New(`^/(usr|lib[^/]*|s?bin|opt)/`)

	// serviceGroup captures the unit in a cgroup such as "0::/system.slice/nginx.service".
	serviceGroup = lazyregexp.New(`/system\.slice/(?:[^/\n]+/)*?([^/\n]+\.service)`)
)

// RunningCode lists the installed code that the host's processes run. It leaves out
// containers, and fleet itself, whose old version finishes its commands after an upgrade.
func RunningCode(root string) (all []Code) {
	ownNamespace, err := os.Readlink(filepath.Join(root, "proc/self/ns/pid"))
	if err != nil {
		return nil
	}

	self, _ := os.Executable()                                   //nolint:errcheck // on failure, fleet is listed like any other program
	dirs, _ := filepath.Glob(filepath.Join(root, "proc/[0-9]*")) //nolint:errcheck // the pattern is valid
	for _, dir := range dirs {
		if ns, err := os.Readlink(filepath.Join(dir, "ns/pid")); err != nil || ns != ownNamespace {
			continue // it has exited, or runs in a container
		}
		all = appendProcessCode(all, dir, strings.TrimSuffix(self, deletedSuffix))
	}
	return all
}

// deletedSuffix follows the path of a file that is still in use, but was deleted or replaced.
const deletedSuffix = " (deleted)"

// appendProcessCode appends the code of the process at dir, such as /proc/42, except for ownBinary.
func appendProcessCode(all []Code, dir, ownBinary string) []Code {
	program := strings.TrimSpace(readProcessFile(dir, "comm"))
	service := ""
	if m := serviceGroup.FindStringSubmatch(readProcessFile(dir, "cgroup")); m != nil {
		service = m[1]
	}

	for line := range strings.Lines(readProcessFile(dir, "maps")) {
		if code, ok := parseCodeMapping(line); ok && code.Path != ownBinary {
			code.Program = program
			code.Service = service
			all = append(all, code)
		}
	}
	return all
}

func readProcessFile(dir, name string) string {
	b, _ := os.ReadFile(filepath.Join(dir, name)) //nolint:errcheck // the process has exited
	return string(b)
}

// parseCodeMapping parses a line of /proc/PID/maps. ok is false unless it maps installed code, as in:
//
//	ADDRESSES         PERMISSIONS OFFSET   DEVICE INODE PATH
//	7f3a1000-7f3a9000 r-xp        00003000 08:01  5243  /usr/lib/libz.so.1.2.13 (deleted)
func parseCodeMapping(line string) (code Code, ok bool) {
	pathStart := strings.IndexByte(line, '/')
	if pathStart <= 0 {
		return Code{}, false
	}
	mapping, file := line[:pathStart], line[pathStart:]
	executable := strings.Contains(mapping, " r-xp ")
	if !executable || !mappedCode.MatchString(file) {
		return Code{}, false
	}

	words := strings.Fields(mapping)
	code.Inode = words[len(words)-1]
	code.Path, code.Deleted = strings.CutSuffix(strings.TrimSpace(file), deletedSuffix)
	return code, true
}
