package fleet

// HiddenOutput replaces a text that is or can quote output, for a caller who may not read that output.
const HiddenOutput = "(output hidden)"

// WhyOutputIsHidden tells such a caller who may read it.
const WhyOutputIsHidden = "the output is hidden: reading it requires permission to send the same command to the host, or ReplaySession"

// OutputDenied returns the error for a request for hidden output.
func OutputDenied() *Error {
	return CodeErrorf(Denied, "AccessDeniedException", "%s", WhyOutputIsHidden).WithHint("show your permissions with: fleet whoami")
}
