package service

// InstallPath is the path of the service's binary.
const InstallPath = launchdProgram

// Open finds the service manager of this host.
func Open() (Manager, error) { return &launchd{machine: machine{run: runCommand}}, nil }

// commandEnv returns the environment for system utilities.
func commandEnv() []string {
	return []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8"}
}
