//go:build linux

package lab

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Terminal is a shell on a host in tmux, for testing interactive behavior: prompts, color,
// progress and Ctrl-C.
type Terminal struct {
	host *Host
	name string
}

// Terminal opens a terminal of 120 columns and 50 lines on the host.
func (h *Host) Terminal() *Terminal {
	h.lab.t.Helper()
	h.mu.Lock()
	h.count++
	term := &Terminal{host: h, name: fmt.Sprintf("lab%d", h.count)}
	h.mu.Unlock()

	// Each terminal has its own tmux server, which cannot outlive the host.
	h.RunIn(Input{Env: []string{"TERM=xterm-256color"}}, "tmux", "-L", term.name, "-f", "/dev/null",
		"new-session", "-d", "-x", "120", "-y", "50", "env PS1='"+h.name+"# ' bash --norc --noprofile").OK()
	term.Wait(regexp.QuoteMeta(h.name)+"#$", waitLimit)
	return term
}

func (term *Terminal) tmux(args ...string) Result {
	term.host.lab.t.Helper()
	return term.host.Run(append([]string{"tmux", "-L", term.name}, args...)...).OK()
}

// Type types a line and presses Enter.
func (term *Terminal) Type(line string) {
	term.host.lab.t.Helper()
	term.tmux("send-keys", "-l", "--", line)
	term.tmux("send-keys", "Enter")
}

// Key presses a key by tmux's name for it: C-c, Tab, Up.
func (term *Terminal) Key(name string) {
	term.host.lab.t.Helper()
	term.tmux("send-keys", name)
}

// Resize changes the terminal's size.
func (term *Terminal) Resize(columns, rows int) {
	term.host.lab.t.Helper()
	term.tmux("resize-window", "-x", strconv.Itoa(columns), "-y", strconv.Itoa(rows))
}

// Screen returns the terminal's text, including scrollback but without trailing blank lines.
func (term *Terminal) Screen() string {
	term.host.lab.t.Helper()
	return strings.TrimRight(term.tmux("capture-pane", "-p", "-J", "-S", "-").Stdout, "\n ")
}

// Wait waits until the screen matches the expression and returns the screen.
func (term *Terminal) Wait(expression string, limit time.Duration) string {
	term.host.lab.t.Helper()
	re := regexp.MustCompile(expression)
	var screen string
	matches := func() bool {
		screen = term.Screen()
		return re.MatchString(screen)
	}

	if !poll(limit, matches) {
		term.host.lab.t.Fatalf("lab: %s: waited %v for %q on the screen:\n%s", term.host.name, limit, expression, screen)
	}
	return screen
}

// Close kills the terminal and its processes.
func (term *Terminal) Close() {
	term.host.lab.t.Helper()
	term.tmux("kill-server")
}
