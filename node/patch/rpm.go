package patch

var rpmLocked = []string{"Failed to obtain", "exit_on_lock", "already locked", "is locked by"}

func rpmManager(*tools, release) manager { return nil }
