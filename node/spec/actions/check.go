package actions

// A CheckRule is how a host determines what a step would change, without changing it.
type CheckRule int

// Values of CheckRule. An action without a rule gets the first, so it never runs during a check.
const (
	CannotCheck    CheckRule = iota // the step is skipped, and reported as not checked
	CheckByInput                    // the step runs with its input check set
	CheckByScript                   // the script runs if it implements the parameter Check
	CheckNested                     // the steps of the other document are checked
	CheckDownload                   // the step runs if it writes only to the command's directory
	CheckPatch                      // a scan changes nothing, and an installation cannot be checked
	ChangesNothing                  // the step is skipped, because it only reports about the host
)

// CheckRules has the rule of every action in All. It is read-only.
var CheckRules = map[string]CheckRule{
	"aws:configurePackage": CheckByInput,
	"aws:domainJoin":       CheckByInput,
	"fleet:block":          CheckByInput,
	"fleet:cron":           CheckByInput,
	"fleet:file":           CheckByInput,
	"fleet:group":          CheckByInput,
	"fleet:line":           CheckByInput,
	"fleet:package":        CheckByInput,
	"fleet:port":           CheckByInput,
	"fleet:service":        CheckByInput,
	"fleet:sysctl":         CheckByInput,
	"fleet:tree":           CheckByInput,
	"fleet:user":           CheckByInput,

	"aws:runPowerShellScript":   CheckByScript,
	"aws:runShellScript":        CheckByScript,
	"fleet:runDownloadedScript": CheckByScript,
	"fleet:runScript":           CheckByScript,

	"aws:runDocument":         CheckNested,
	"fleet:runRemoteDocument": CheckNested,

	"aws:downloadContent":   CheckDownload,
	"fleet:downloadScripts": CheckDownload,

	"fleet:patch":   CheckPatch,
	"fleet:patchV2": CheckPatch,
	"fleet:patchV3": CheckPatch,

	"aws:softwareInventory":  ChangesNothing,
	"aws:updateAgent":        ChangesNothing,
	"aws:updateSsmAgent":     ChangesNothing,
	"fleet:collect":          ChangesNothing,
	"fleet:defaults":         ChangesNothing,
	"fleet:describePackages": ChangesNothing,
	"fleet:hardeningScan":    ChangesNothing,
	"fleet:hardeningScanV2":  ChangesNothing,

	// These perform an operation. They have no desired state to compare the host with.
	"aws:applications":      CannotCheck,
	"aws:cloudWatch":        CannotCheck,
	"aws:psModule":          CannotCheck,
	"fleet:copy":            CannotCheck,
	"fleet:copyV2":          CannotCheck,
	"fleet:createSnapshot":  CannotCheck,
	"fleet:customInventory": CannotCheck,
	"fleet:drain":           CannotCheck,
	"fleet:drainAndReboot":  CannotCheck,
	"fleet:keepFiles":       CannotCheck,
	"fleet:release":         CannotCheck,
	"fleet:session":         CannotCheck,
	"fleet:storeFiles":      CannotCheck,
	"fleet:upgrade":         CannotCheck,
	"fleet:webhook":         CannotCheck,
}
