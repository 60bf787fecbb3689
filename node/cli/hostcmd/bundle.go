package hostcmd

import (
	"fmt"
	"io"
	"path/filepath"
	"runtime"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/kit"
	"fleet/node/fleet"
	"fleet/node/operator/doctor"
	"fleet/node/system/config"
)

func (e *CLI) debugBundle() *cli.Command {
	return kit.Leaf(&cli.Command{
		Name: "bundle", Usage: "collect diagnostic data about this host",
		Description: `Write a tar.gz with versions, configuration, status, this host's node list,
trust.json, certificates, store sizes, recent logs, goroutines and system details. It
contains no keys, tokens, parameters, commands or output, but review it before you
share it. The agent need not be running.

Example:
  fleet debug bundle --file /tmp/host1.tar.gz

Exit codes: 0 success, 1 failed, 4 not root, 64 usage error`,
		Flags: []cli.Flag{
			opt.File.Define("write the bundle to a new `FILE` (default fleet-HOST-TIME.tar.gz)", "o"),
			opt.Config.Define("host configuration `FILE`"),
			opt.DataDir.Define("data directory `DIR` (default: from the configuration)"),
		},
	}, 0, 0, func(c *cli.Context) error {
		b := doctor.Collect(c.Context, e.bundleOptions(c))

		host, err := e.Hostname()
		if err != nil || fleet.CheckNodeName(host) != nil {
			host = "host"
		}
		path := kit.FirstOf(opt.File.Get(c), fmt.Sprintf("fleet-%s-%s.tar.gz", host, e.Now().UTC().Format("20060102T150405Z")))
		if err := e.writeFile(path, func(w io.Writer) error { return b.Write(w, e.Now()) }); err != nil {
			return err
		}

		for _, problem := range b.Missing {
			fmt.Fprintf(e.Err, "not included: %s\n", kit.EscapeCell(problem))
		}
		return nil
	})
}

func (e *CLI) bundleOptions(c *cli.Context) doctor.BundleOptions {
	o := doctor.BundleOptions{
		Sources:     config.Sources{Getenv: e.Getenv, Flags: map[string]string{}},
		Credentials: e.CredentialDir(),
		Socket:      e.Getenv("FLEET_SOCKET"),
		Manager:     e.Manager,
		Version: versionResult{
			Version:  e.Version,
			Commit:   e.Commit,
			Go:       runtime.Version(),
			Platform: runtime.GOOS + "/" + runtime.GOARCH,
		},
	}

	o.Sources.File, _ = e.configFile(c) // without a working directory, there is no file to read
	if dir, err := filepath.Abs(opt.DataDir.Get(c)); err == nil && opt.DataDir.Get(c) != "" {
		o.Sources.Flags["data-dir"] = dir
	}
	return o
}
