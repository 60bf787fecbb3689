package openssh

import "testing"

func TestOnlyTheHostsPasswordPromptIsAnswered(t *testing.T) {
	const secret = "hunter2"
	given, refused := askResponse{Answer: secret}, askResponse{Refused: true}

	for _, c := range []struct {
		prompt   string
		fromJump bool
		want     askResponse
	}{
		{prompt: "ann@web1's password: ", want: given},
		{prompt: "(ann@web1) Password: ", want: given},
		{prompt: "ann@web1's password: ", fromJump: true, want: refused},
		{prompt: "(ann@web1) New password: ", want: refused},
		{prompt: "(ann@web1) Verification code: ", want: refused},
		{prompt: "Enter passphrase for key 'id_ed25519': ", want: askResponse{}},
		{prompt: "Are you sure you want to continue connecting (yes/no/[fingerprint])? ", want: askResponse{Answer: "no"}},
	} {
		server := &passwordServer{password: secret}
		if got := server.answer(c.prompt, !c.fromJump); got != c.want {
			t.Errorf("%q, from a jump host: %t: got %+v, want %+v", c.prompt, c.fromJump, got, c.want)
		}
	}
}

// Repeated failures could lock the account.
func TestPasswordIsSentOnce(t *testing.T) {
	server := &passwordServer{password: "wrong"}
	server.answer("(ann@web1) Password: ", true)

	second := server.answer("ann@web1's password: ", true)

	if cause := server.explain(&LoginError{}).Cause; !second.Refused || cause != PasswordRejected {
		t.Errorf("got %+v and the cause %d, want a refusal and PasswordRejected", second, cause)
	}
}
