package rpc

import "time"

// MethodPatchScripts asks a voter whether the caller may still repeat the health and after scripts
// of an earlier patch command.
var MethodPatchScripts = unary[WithdrawnRequest, WithdrawnResponse]("PatchScripts", fromAgents, 1<<10, 1<<10, 4, 5*time.Second)
