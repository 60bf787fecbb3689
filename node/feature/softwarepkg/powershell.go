package softwarepkg

import (
	"path/filepath"

	"fleet/node/lib/bounded"
	"fleet/node/lib/storedtext"
	"fleet/node/system/process"
)

// maxSearchedScript is the size of the largest script that is searched for its requirements.
const maxSearchedScript = 16 << 20

// powerShellCall returns a script that runs one of a package's scripts in its folder.
//
// As in SSM, the call is not in a try block. There, an error that normally ends only its statement,
// such as an unknown command, would end the whole script.
func powerShellCall(folder, file string) string {
	call := `& .\` + file + process.PowerShellExit

	// The calling script decides which PowerShell is started, so it repeats the requirement.
	if needsDesktopPowerShell(filepath.Join(folder, file)) {
		return process.RequiresDesktop + call
	}
	return call
}

// needsDesktopPowerShell reports whether a script file requires Windows PowerShell 5.1. It ignores
// errors, because PowerShell itself rejects a script that it cannot read or whose requirement is unmet.
func needsDesktopPowerShell(path string) bool {
	content, err := bounded.ReadFile(path, maxSearchedScript)
	if err != nil {
		return false
	}
	text, err := storedtext.UTF8(content)
	if err != nil {
		return false
	}
	return process.NeedsDesktopPowerShell(string(text))
}
