package pkgmanager

// An operator kills a package's script when it hangs. Both "dpkg --configure -a" and apt-get start
// that script again, so after a kill, the package manager avoids those two repairs.

import (
	"context"
	"errors"
	"slices"

	"fleet/node/spec/patchspec"
	"fleet/node/system/pkgtool"
)

// killedScriptErrors are how dpkg reports SIGTERM or SIGKILL to a script, or to the command that
// the script waited for.
var killedScriptErrors = []string{
	"script subprocess was killed by signal (Terminated)",
	"script subprocess was killed by signal (Killed)",
	"script subprocess returned error exit status 143",
	"script subprocess returned error exit status 137",
}

// IsKilledScript reports whether dpkg failed because a package's script was killed.
func IsKilledScript(err error) bool {
	return pkgtool.FailedWith(err, killedScriptErrors...)
}

// rememberKill keeps err if it reports a killed script.
func (a *apt) rememberKill(err error) {
	if IsKilledScript(err) {
		a.killedScript = err
	}
}

// repairAfterKill configures only the packages whose scripts have not run yet. It returns the
// error of the killed script while any package stays broken.
func (a *apt) repairAfterKill(ctx context.Context) error {
	packages, err := a.Installed(ctx)
	if err != nil {
		return errors.Join(a.killedScript, err)
	}

	var unpacked []string
	for _, p := range packages {
		if p.Broken == patchspec.Unpacked {
			unpacked = append(unpacked, aptName(p.Target))
		}
	}
	var configureErr error
	if len(unpacked) > 0 {
		configureErr = a.Do(ctx, slices.Concat(dpkgConfigure, unpacked)...)
	}

	if a.passesAudit(ctx) {
		return nil
	}
	return errors.Join(a.killedScript, configureErr)
}
