package service

// InstallPath is the path of the service's binary.
const InstallPath = ProgramPath

// Open finds the service manager of this host.
func Open() (Manager, error) {
	s, err := openSystemd("", runCommand)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// commandEnv returns the environment for system utilities.
func commandEnv() []string {
	return []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LANG=C.UTF-8", "SYSTEMD_COLORS=0", "SYSTEMD_PAGER="}
}
