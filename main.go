// Command fleet manages a fleet of hosts from any host in it.
package main

import (
	"os"
	"runtime/debug"

	"fleet/node/cli"
)

// version is the current or upcoming release. The Makefile parses this line.
var version = "0.7.0"

// commit is set by the Makefile (-X main.commit=...).
var commit string

func main() { os.Exit(cli.Main(os.Args, version, buildCommit())) }

// buildCommit falls back to what a plain "go build" records. It returns "" outside a Git checkout.
func buildCommit() string {
	info, ok := debug.ReadBuildInfo()
	if commit != "" || !ok {
		return commit
	}
	var revision, suffix string
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			revision = s.Value[:min(8, len(s.Value))]
		case s.Key == "vcs.modified" && s.Value == "true":
			suffix = "-dirty"
		}
	}
	return revision + suffix
}
