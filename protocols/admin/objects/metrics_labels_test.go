package objects

import "testing"

func TestLabelEscaping(t *testing.T) {
	got, want := labelSet("queue", "a\"b\\c\nd", "vhost", "\xff"), `{queue="a\"b\\c\nd",vhost="\"\\xff\""} `
	if got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
