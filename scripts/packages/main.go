// Command packages writes the files of a release for scripts/packages.sh.
//
// The same input gives the same bytes: every timestamp is -epoch, root owns every file,
// modes do not come from the staged files, and nothing names the build machine.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"time"
)

type options struct {
	stage, scripts, out                 string
	version, arch, maintainer, homepage string
	binary, pageLicenses, sbom          string
	time                                time.Time
}

var actions = map[string]func(options) error{"linux": writePackages, "zip": writeZip, "tar": writeTar, "notices": writeNotices}

func main() {
	var o options
	flag.StringVar(&o.stage, "stage", "", "linux, zip, tar: `DIR` with the files")
	flag.StringVar(&o.out, "out", "", "the output `PATH`; for linux, a directory")
	flag.StringVar(&o.scripts, "scripts", "", "linux: `DIR` with postinst, prerm and postrm")
	flag.StringVar(&o.arch, "arch", "", "linux: `ARCH` as Go names it")
	flag.StringVar(&o.version, "version", "", "fleet's `VERSION`")
	flag.StringVar(&o.maintainer, "maintainer", "", "`NAME` and mail address")
	flag.StringVar(&o.homepage, "homepage", "", "`URL`")
	flag.StringVar(&o.binary, "binary", "", "notices: the fleet binary `FILE`")
	flag.StringVar(&o.pageLicenses, "page-licenses", "", "notices: the `FILE` in which Vite lists the web console's licenses")
	flag.StringVar(&o.sbom, "sbom", "", "notices: the SBOM `FILE` to write")
	epoch := flag.Int64("epoch", 0, "the timestamp of every file, in `SECONDS` since 1970")
	flag.Parse()
	o.time = time.Unix(*epoch, 0).UTC()

	err := errors.New("usage: packages -version VERSION -epoch SECONDS -out PATH [FLAGS] linux|zip|tar|notices")
	hasRequiredFlags := o.version != "" && *epoch != 0 && o.out != ""
	if action := actions[flag.Arg(0)]; action != nil && hasRequiredFlags {
		err = action(o)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "packages:", err)
		os.Exit(1)
	}
}
