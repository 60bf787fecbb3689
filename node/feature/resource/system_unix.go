//go:build unix

package resource

// systemDaemon returns the launchd job with the given name. It is not called on Linux.
func systemDaemon(s *step, name string) daemon {
	return launchdJob{s, name, []string{"/Library/LaunchDaemons", "/System/Library/LaunchDaemons"}}
}

// Only Windows has these.
var (
	systemFirewall firewall
	systemNetSetup netSetup
)
