package rest

import (
	"bufio"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestOneUsersBacklogDoesNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newMemoryPool(300, 3)
		held, err := p.acquire(t.Context(), "slow", 1000)
		if err != nil || held.bytes != 100 {
			t.Fatalf("a request larger than a share: got %d bytes and %v, want 100", held.bytes, err)
		}

		var waiting sync.WaitGroup
		for range maxRequests - 1 {
			waiting.Go(func() {
				if _, err := p.acquire(t.Context(), "slow", 50); err == nil {
					t.Error("a user got more than a share")
				}
			})
		}

		synctest.Wait()
		begin := time.Now()
		if _, err := p.acquire(t.Context(), "slow", 1); err == nil {
			t.Error("a request beyond maxRequests was admitted")
		}

		other, err := p.acquire(t.Context(), "other", 100)
		if err != nil || time.Since(begin) > 0 {
			t.Errorf("another user: got %v after %v, want memory at once", err, time.Since(begin))
		}

		waiting.Wait()
		other.shrink(10)
		other.release()
		held.release()
		held.release()
		if len(p.holders) != 0 || !p.free.TryAcquire(300) {
			t.Errorf("after release: got users %v or memory in use, want none", p.holders)
		}
	})
}

func TestRequestWithoutMemoryDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newMemoryPool(100, 1)
		var requests sync.WaitGroup
		for range 2 {
			requests.Go(func() { _, _ = p.acquire(t.Context(), "operator", 100) })
		}
		synctest.Wait()

		begin := time.Now()
		if _, err := p.acquire(t.Context(), "operator", 0); err != nil || time.Since(begin) > 0 {
			t.Errorf("got %v after %v, want no error at once", err, time.Since(begin))
		}
		requests.Wait()
	})
}

func TestBodyThatTimesOutMayBeSentAgain(t *testing.T) {
	err := bodyError(&net.OpError{Op: "read", Err: os.ErrDeadlineExceeded})
	if e, ok := errors.AsType[*Error](err); !ok || e.Status != http.StatusRequestTimeout {
		t.Errorf("got %#v, want status 408", err)
	}
}

func TestDecodedSize(t *testing.T) {
	for text, want := range map[string]int64{
		`{"a":[1,2]}`:       objectBytes + 2*valueBytes,
		`{"{[,\"{":"\\"}`:   objectBytes,
		`{"a":"\\","b":{}}`: 2*objectBytes + valueBytes,
	} {
		if got, err := decodedSize([]byte(text)); got != want || err != nil {
			t.Errorf("decodedSize(%s) = %d, %v; want %d", text, got, err, want)
		}
	}
	if _, err := decodedSize([]byte(strings.Repeat("[", maxDepth+1))); err == nil {
		t.Error("nesting beyond maxDepth was accepted")
	}
}

func TestWriteStringKeepsCharactersWhole(t *testing.T) {
	want := strings.Repeat("a€\x01\"𝄞", payloadChunk)
	var text strings.Builder
	w := bufio.NewWriter(&text)
	if err := writeString(w, want); err != nil || w.Flush() != nil {
		t.Fatal(err)
	}

	var got string
	if err := json.Unmarshal([]byte(text.String()), &got); err != nil || got != want {
		t.Errorf("got %d bytes and %v, want the same %d bytes", len(got), err, len(want))
	}
}
