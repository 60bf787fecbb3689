//go:build linux

package resource

import (
	"context"
	"os"
	"testing"

	"fleet/node/feature/resource/converge"
	"fleet/node/feature/resource/services"
)

const fakeLaunchctl = `cd "${0%/*}"
case $1 in
list) printf 'PID\tStatus\tLabel\n7\t0\torg.app.helper\n'; cat job; exit 0 ;;
print-disabled) printf 'disabled services = {\n\t"org.app.helper" => true\n%s\n}\n' "$(cat override)"; exit ;;
esac
case $* in
"enable system/org.app" | "disable system/org.app") printf '\t"org.app" => %sd' "$1" >override ;;
"bootstrap system $PWD/org.app.plist") grep -q enabled override && [ ! -e job ] && printf '%s\t0\torg.app\n' - >job ;;
"kickstart system/org.app") [ -e job ] && if [ -e crash ]; then printf '%s\t-6\torg.app\n' -; else printf '42\t0\torg.app\n'; fi >job ;;
"bootout system/org.app") rm job ;;
*) false ;;
esac && printf '%s ' "$1" >>log`

func TestLaunchd(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("requires root")
	}
	r := newRig(t)
	r.system.services.DaemonSettle = 0
	dir := r.programs(map[string]string{"launchctl": fakeLaunchctl, "plutil": "echo '<plist><true/></plist>'"})
	log := func() string { b, _ := os.ReadFile(dir + "/log"); return string(b) }
	manager := &r.system.services
	manager.LaunchdDirs = []string{dir}
	ensure := func(want services.Goal) action {
		return func(ctx context.Context, s *converge.Step) error {
			return manager.EnsureDaemon(ctx, s, "org.app", want)
		}
	}
	restart := func(ctx context.Context, s *converge.Step) error { return manager.RestartDaemon(ctx, s, "org.app") }

	r.refuses(ensure(services.Goal{Start: true}), nil, "does not exist", log)
	r.must(os.WriteFile(dir+"/org.app.plist", nil, 0o644))
	r.refuses(ensure(services.Goal{Start: true}), nil, "is disabled", log)
	r.converges(ensure(services.Goal{Start: true, Enable: true}), rigInputs{}, log)
	r.reports(restart, nil, "")
	r.converges(ensure(services.Goal{Stop: true}), rigInputs{}, log)
	r.converges(ensure(services.Goal{Start: true, Disable: true}), rigInputs{}, log)
	r.refuses(restart, nil, "is disabled", log)
	r.converges(ensure(services.Goal{Stop: true, Enable: true}), rigInputs{}, log)
	if want := "enable bootstrap kickstart bootout bootstrap kickstart bootout bootstrap kickstart disable enable bootout "; log() != want {
		t.Errorf("ran %s, want %s", log(), want)
	}
	r.must(os.WriteFile(dir+"/crash", nil, 0o644))
	r.refuses(ensure(services.Goal{Start: true}), nil, "did not stay running: failed", func() string { return "" })
	r.programs(map[string]string{"launchctl": "true"})
	r.refuses(ensure(services.Goal{Stop: true}), nil, "cannot read", log)
}
