package config

import (
	"path/filepath"

	"golang.org/x/sys/windows"
)

// Default locations, under ProgramData. The path comes from the system, because the caller
// controls the environment variable of that name.
var (
	DefaultFile    = filepath.Join(programData(), "fleet", "fleet.yaml")
	DefaultDataDir = filepath.Join(programData(), "fleet")       // not nested, since any user could have created an intermediate directory
	DefaultSocket  = filepath.Join(DefaultDataDir, "fleet.sock") // protected by the directory's ACL
)

const maxSocketPath = 107 // size of sun_path without the NUL

func programData() string {
	dir, err := windows.KnownFolderPath(windows.FOLDERID_ProgramData, windows.KF_FLAG_DEFAULT)
	if err != nil {
		return `C:\ProgramData`
	}
	return dir
}
