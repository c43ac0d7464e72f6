package apiclient

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"os"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/term"

	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Intervals between progress lines. A terminal gets one line that is overwritten.
const (
	terminalProgressEvery = 200 * time.Millisecond
	logProgressEvery      = 5 * time.Second
)

// Progress prints the progress of a long operation to standard error. It is safe for
// concurrent use.
type Progress struct {
	out      io.Writer
	terminal bool
	action   string
	amount   func(done, total int64) string

	mu      sync.Mutex
	next    time.Time // the earliest time of the next line
	printed bool
}

// NewProgress returns a progress that stays silent if the operation ends quickly.
func NewProgress(action string, amount func(done, total int64) string) *Progress {
	return &Progress{
		out:      os.Stderr,
		terminal: term.IsTerminal(int(os.Stderr.Fd())),
		action:   action,
		amount:   amount,
		next:     time.Now().Add(terminalProgressEvery),
	}
}

// Sizes formats a progress that is counted in bytes.
func Sizes(done, total int64) string {
	return humanize.IBytes(uint64(done)) + " of " + humanize.IBytes(uint64(total))
}

func ObjectCount(done, total int64) string { return fmt.Sprintf("%d of %d objects", done, total) }

func (p *Progress) Update(done, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	if now.Before(p.next) || total <= 0 {
		return
	}

	line := fmt.Sprintf("%s: %d%% (%s)", p.action, min(done, total)*100/total, p.amount(done, total))
	if p.terminal {
		fmt.Fprint(p.out, "\r\x1b[K", line)
		p.next = now.Add(terminalProgressEvery)
	} else {
		fmt.Fprintln(p.out, line)
		p.next = now.Add(logProgressEvery)
	}
	p.printed = true
}

// Finish erases the line from a terminal.
func (p *Progress) Finish() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.terminal && p.printed {
		fmt.Fprint(p.out, "\r\x1b[K")
	}
}

// DoWithProgress sends a request without a timeout and shows the progress that the node
// reports in interim responses.
func (c *Client) DoWithProgress(call api.Call, out any, p *Progress) error {
	defer p.Finish()
	traced := *c
	traced.HTTP = &http.Client{Transport: c.HTTP.Transport}
	traced.Ctx = httptrace.WithClientTrace(c.Ctx, &httptrace.ClientTrace{
		Got1xxResponse: func(_ int, header textproto.MIMEHeader) error {
			var done, total int64
			if _, err := fmt.Sscanf(header.Get(api.ProgressHeader), "%d/%d", &done, &total); err == nil {
				p.Update(done, total)
			}
			return nil
		},
	})

	call.Header.Set(api.ProgressHeader, "true")
	return traced.Do(call, out)
}
