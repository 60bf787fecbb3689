//go:build !linux

package doctor

import (
	"context"
	"fmt"
	"runtime"
)

// checkMount performs no checks on this platform.
func checkMount(string) (state State, text, remedy string) { return OK, "", "" }

func (e *examination) checkClock() {
	e.add("clock", Skipped, "clock synchronization is not checked on "+runtime.GOOS, "")
}

func (e *examination) checkPolicies(context.Context) {}

// firewallRule returns instructions for opening a port.
func firewallRule(port string) string {
	if runtime.GOOS == "windows" {
		return fmt.Sprintf("netsh advfirewall firewall add rule name=fleet dir=in action=allow protocol=TCP localport=%s"+
			" && netsh advfirewall firewall add rule name=fleet dir=in action=allow protocol=UDP localport=%s", port, port)
	}
	return "open port " + port + ", TCP and UDP"
}

func portOwner(uint16) string { return "" }
