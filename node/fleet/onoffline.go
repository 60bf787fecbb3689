package fleet

// OnOffline says what a command does about a host that goes offline. Any value but the default needs
// feature level 8, and makes the command staged: a host starts only when the leader releases it. That
// is why the leader can give up on a host before its deadline, and still be sure that it never starts.
type OnOffline string

// Values of OnOffline.
const (
	WaitForOffline OnOffline = ""     // wait until the command's deadlines
	SkipOffline    OnOffline = "Skip" // give up on a host that has not been released

	// AbandonOffline also gives up on a host that has started. The host may still be running the command
	// when another takes its concurrency slot, so this suits only commands that change nothing.
	AbandonOffline OnOffline = "Abandon"
)

// Check validates the value.
func (o OnOffline) Check() error {
	switch o {
	case WaitForOffline, SkipOffline, AbandonOffline:
		return nil
	}
	return CodeErrorf(Invalid, "ValidationException", "invalid OnOffline %.16q: expected %s or %s", string(o), SkipOffline, AbandonOffline)
}

// MayGiveUp reports whether the leader may end a row because its host is offline. The row never starts
// afterwards: hostTime is the earliest time that the host's clock can show.
func (c *Command) MayGiveUp(row *Invocation, hostTime int64) bool {
	switch {
	case c.OnOffline == WaitForOffline, row.State.Final():
		return false
	case row.Released == 0:
		return true
	case c.OnOffline == SkipOffline:
		return false
	}
	return row.State == InProgress || hostTime > c.StartBy(row.Released)
}
