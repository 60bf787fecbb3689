package engine

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

// SSM's Automation actions reference gives aws:runCommand the inputs OutputS3BucketName and
// OutputS3KeyPrefix of SendCommand.
func TestStepDestinations(t *testing.T) {
	const parameters = "parameters: {Bucket: {type: String, default: logs, allowedValues: [logs, audit]}}"
	tests := map[string]struct{ bucket, given, want, wantReason string }{
		"literal":     {bucket: "logs", want: `{"OutputS3BucketName":"logs","OutputS3KeyPrefix":"runs"}`},
		"default":     {bucket: "{{ Bucket }}", want: `{"OutputS3BucketName":"logs","OutputS3KeyPrefix":"runs"}`},
		"given":       {bucket: "{{ Bucket }}", given: "audit", want: `{"OutputS3BucketName":"audit","OutputS3KeyPrefix":"runs"}`},
		"not allowed": {bucket: "{{ Bucket }}", given: "mine", wantReason: "get nothing"},
		"undeclared":  {bucket: "{{ Typo }}", wantReason: "get nothing"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			inputs := "inputs: {OutputS3KeyPrefix: runs, OutputS3BucketName: '" + tt.bucket + "', "
			step := strings.Replace(shell("run", "a", "true"), "inputs: {", inputs, 1)
			w.define("ada", fleet.RunbookType, "r", book(parameters, step))

			var input fleet.RunbookInput
			if tt.given != "" {
				input.Parameters = map[string][]string{"Bucket": {tt.given}}
			}
			w.signal("ada", w.startSignal("r", input))
			w.tick(0)
			w.succeed()

			w.want("Success: run[a] Success")
			reason := w.execution().Steps[0].Reason
			if got := w.command().Destinations; got != tt.want || !strings.Contains(reason, tt.wantReason) {
				t.Errorf("got %s (%s), want %s (%s)", got, reason, tt.want, tt.wantReason)
			}
		})
	}
}
