package hostcmd

import (
	"context"

	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/lib/logging"
	"fleet/node/system/service"
)

// upgradeManager returns this host's service manager, if it supports managed upgrades.
func (e *CLI) upgradeManager() (service.UpgradeManager, error) {
	manager, err := e.Manager()
	if err != nil {
		return nil, err
	}
	keeper, ok := manager.(service.UpgradeManager)
	if !ok {
		return nil, fleet.Errorf(fleet.Unavailable, "managed upgrades require systemd in this release").
			WithHint("upgrade manually: run \"fleet agent --service\" with the new binary")
	}
	return keeper, nil
}

// Guard runs the upgrade guard: the old binary watches the new one and rolls it back if it is
// unhealthy. It is started by a service unit, not by users.
func (e *CLI) Guard(ctx context.Context, dir string) error {
	keeper, err := e.upgradeManager()
	if err != nil {
		return err
	}

	form := logging.Text
	if logging.ToJournal(e.Err, e.Getenv) {
		form = logging.Journal
	}

	notify := service.NewNotifier(e.Getenv)
	g := upgrade.Guard{
		DataDir: dir,
		Manager: keeper,
		Now:     e.Now,
		Ready:   func() error { return notify.Ready("guarding") },
		Log:     logging.New(e.Err, form, logging.NewLevels(0)),
	}
	return g.Run(ctx)
}
