package agentcmd

import (
	"context"

	"fleet/node/cli/cmdenv"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/lib/logging"
	"fleet/node/system/service"
)

// upgradeManager returns this host's service manager, if it supports managed upgrades.
func upgradeManager(env *cmdenv.Env) (service.UpgradeManager, error) {
	manager, err := env.Manager()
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

// guardUpgrade runs the upgrade guard: the old binary watches the new one and rolls it back if it is
// unhealthy. It is started by a service unit, not by users.
func guardUpgrade(ctx context.Context, env *cmdenv.Env, dir string) error {
	keeper, err := upgradeManager(env)
	if err != nil {
		return err
	}

	form := logging.Text
	if logging.ToJournal(env.Err, env.Getenv) {
		form = logging.Journal
	}

	notify := service.NewNotifier(env.Getenv)
	g := upgrade.Guard{
		DataDir: dir,
		Manager: keeper,
		Now:     env.Now,
		Ready:   func() error { return notify.Ready("guarding") },
		Log:     logging.New(env.Err, form, logging.NewLevels(0)),
	}
	return g.Run(ctx)
}
