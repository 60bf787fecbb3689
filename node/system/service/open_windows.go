package service

import (
	"path/filepath"

	"golang.org/x/sys/windows"
)

// InstallPath is the path of the service's binary. Only administrators can write there.
var InstallPath = filepath.Join(programFiles(), "fleet", "fleet.exe")

// Open finds the service manager of this host.
func Open() (Manager, error) {
	m, err := connect(windows.SC_MANAGER_CONNECT)
	if err != nil {
		return nil, err
	}
	if err := m.Disconnect(); err != nil {
		return nil, err
	}
	return scm{}, nil
}

// programFiles gets the path from the system, because the caller controls the ProgramFiles
// environment variable.
func programFiles() string {
	dir, err := windows.KnownFolderPath(windows.FOLDERID_ProgramFiles, windows.KF_FLAG_DEFAULT)
	if err != nil {
		return `C:\Program Files`
	}
	return dir
}

// commandEnv returns the environment for system utilities.
func commandEnv() []string {
	dir, err := windows.GetSystemWindowsDirectory()
	if err != nil {
		dir = `C:\Windows`
	}
	return []string{"SystemRoot=" + dir, "PATH=" + filepath.Join(dir, "System32")}
}
