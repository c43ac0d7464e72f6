package audit

import (
	"encoding/json"
	"net"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// disk collects entries. Its fields may be used while all goroutines are blocked.
type disk struct {
	stall   chan struct{} // writes wait for it, unless it is nil
	err     error
	entries []map[string]any
}

func (d *disk) Write(line []byte) (int, error) {
	if d.stall != nil {
		<-d.stall
	}
	if d.err != nil {
		return 0, d.err
	}
	var e map[string]any
	err := json.Unmarshal(line, &e)
	d.entries = append(d.entries, e)
	return len(line), err
}

// count returns how many entries have a field, and the sum of their count fields.
func (d *disk) count(key, value string) (entries, dropped int) {
	for _, e := range d.entries {
		if e[key] == value {
			entries++
			n, _ := e["count"].(float64)
			dropped += int(n)
		}
	}
	return entries, dropped
}

// withLog runs fn with a Log on d and a fake clock, and closes the Log.
func withLog(t *testing.T, d *disk, fn func(*Log)) {
	synctest.Test(t, func(t *testing.T) {
		l := Open(Config{Output: d, Events: Events()})
		fn(l)
		if err := l.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}

func from(host int, user string) Actor {
	return Actor{User: user, Peer: &net.TCPAddr{IP: net.IPv4(10, 0, byte(host>>8), byte(host)), Port: 1}}
}

func TestStalledOutputBlocksNobodyAndKeepsRoomForChanges(t *testing.T) {
	const logins = 6000
	d := &disk{}
	withLog(t, d, func(l *Log) {
		d.stall = make(chan struct{})
		for range logins {
			l.Write(Entry{Event: Login, Action: "login", Client: strings.Repeat("x", 5000)})
		}
		l.Write(Entry{Event: Change, Action: "user.set"})
		close(d.stall)
	})

	written, _ := d.count("action", "login")
	_, dropped := d.count("reason", "queue_full")
	if dropped == 0 || written+dropped != logins {
		t.Errorf("logins: got %d written and %d dropped, want some dropped and %d in all", written, dropped, logins)
	}
	if n, _ := d.count("action", "user.set"); n != 1 {
		t.Errorf("changes: got %d, want 1", n)
	}
}

func TestFullDiskIsReportedWhenItRecovers(t *testing.T) {
	d := &disk{err: syscall.ENOSPC}
	withLog(t, d, func(l *Log) {
		l.Write(Entry{Event: Change})
		l.Write(Entry{Event: Change})
		time.Sleep(3 * reportDelay)
		synctest.Wait()
		d.err = nil
	})
	if _, dropped := d.count("reason", "write_error"); dropped != 2 {
		t.Errorf("reported drops: got %d, want 2", dropped)
	}
}

func TestFloodOfFailuresIsBoundedAndHidesNoOtherClient(t *testing.T) {
	const flood = 1000
	d := &disk{}
	withLog(t, d, func(l *Log) {
		for i := range flood {
			l.Write(Entry{Event: LoginFailed, Action: "guess", By: from(1, strconv.Itoa(i))})
			l.Write(Entry{Event: Denial, Action: "repeat", By: from(1, "noisy")})
		}

		l.Write(Entry{Event: LoginFailed, Action: "other", By: from(2, "anna")})
		l.Write(Entry{Event: Denial, Action: "other", By: from(1, "noisy")})
		time.Sleep(interval)
		for i := range flood {
			l.Write(Entry{Event: LoginFailed, Action: "botnet", By: from(i, "anna")})
		}
	})

	for action, want := range map[string]int{"guess": perSource, "repeat": perKind, "other": 2, "botnet": maxSources} {
		if got, _ := d.count("action", action); got != want {
			t.Errorf("entries of %s: got %d, want %d", action, got, want)
		}
	}

	want := 3*flood - perSource - perKind - maxSources
	if _, got := d.count("reason", "rate_limit"); got != want {
		t.Errorf("reported drops: got %d, want %d", got, want)
	}
}

func TestRepeatingEntryIsWrittenOnceAMinute(t *testing.T) {
	d := &disk{}
	withLog(t, d, func(l *Log) {
		for range 4 {
			l.Write(Entry{Event: Login, By: from(1, "anna"), Repeats: true})
			time.Sleep(interval / 2)
		}
	})
	if len(d.entries) != 2 {
		t.Errorf("entries in two minutes: got %v, want 2", d.entries)
	}
}

func TestFailedRequestsAreRateLimitedAndHideNoChange(t *testing.T) {
	d := &disk{}
	withLog(t, d, func(l *Log) {
		for i := range 2500 {
			l.Write(Entry{Event: Change, Action: "PUT /api/vhosts/" + strconv.Itoa(i), By: from(1, "nobody"), Failed: true})
		}
		l.Write(Entry{Event: Change, Action: "user.set", By: from(1, "nobody")})
	})
	if got, _ := d.count("user", "nobody"); got != perSource+1 {
		t.Errorf("got %d entries, want %d failures and the change", got, perSource)
	}
}
