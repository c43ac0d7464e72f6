package admin

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// A virtual host may have a million sessions, so no request holds all of them.
const (
	// maxSortedSessions limits a list in another order than that of the keys.
	maxSortedSessions = 5000
	// maxSkippedSessions limits the sessions before a page that is addressed by its number.
	maxSkippedSessions = 100_000
	// sessionSearchTime is how long a page searches for sessions that match its filters.
	sessionSearchTime = 120 * time.Millisecond
	// maxSessionStep limits the sessions that one step of a scan asks for.
	maxSessionStep = 5000
	// sessionListMemory is reserved for a step of a scan and the descriptions of a page.
	sessionListMemory = 4 << 20
)

// sessionList reads the sessions that a request selects, by virtual host and client ID.
type sessionList struct {
	c      *call
	vhosts []string // those that remain, ascending; scan reads the first
	scan   status.SessionScan
	counts status.SessionCounts
}

// listMQTTSessions is GET /api/mqtt/sessions and /api/mqtt/sessions/{vhost}.
func listMQTTSessions(c *call) error {
	q := c.r.URL.Query()
	p, err := pageOf(q)
	if q.Has("cursor") && !q.Has("page") {
		p, err = pageOf(url.Values{"page": {"1"}, "page_size": {cmp.Or(q.Get("page_size"), strconv.Itoa(defaultPage))}})
	}
	if err != nil {
		return err
	}
	if err := c.reserve(sessionListMemory); err != nil {
		return err
	}

	l, err := newSessionList(c, q)
	if err != nil {
		return err
	}

	inKeyOrder := q.Get("sort") == "" || (q.Get("sort") == "client_id" && len(l.vhosts) <= 1)
	switch {
	case !inKeyOrder || q.Get("sort_reverse") == "true":
		return l.sendSorted(q)
	case p.requested:
		return l.sendPage(q, p)
	}
	return l.stream(q)
}

func newSessionList(c *call, q url.Values) (*sessionList, error) {
	selector := &sessionpb.Selector{Prefix: []byte(q.Get("prefix"))}
	if _, err := nameFilter(q); err != nil {
		return nil, err
	}

	if name := q.Get("name"); name != "" && q.Get("use_regex") == "true" {
		selector.Pattern = []byte("(?i)" + name)
	} else {
		selector.Text = []byte(name)
	}
	if user := q.Get("user"); user != "" {
		selector.Owner = []byte(user)
	}

	vhosts := slices.Sorted(slices.Values(c.selectedVHosts()))
	if !c.hasRole(roleMonitoring) {
		owner := cmp.Or(q.Get("user"), c.user.Name)
		selector.Owner = []byte(owner)
		vhosts = slices.DeleteFunc(vhosts, func(vhost string) bool { return !c.canSee(owner, vhost) })
	}

	position, err := base64.RawURLEncoding.DecodeString(q.Get("cursor"))
	if err != nil {
		return nil, badRequest("cursor must be the cursor of an earlier response")
	}

	l := &sessionList{c: c, counts: c.s.status.CountSessions(c.r.Context(), vhosts...)}
	l.scan = status.SessionScan{Selector: selector, Missing: l.counts.Missing}
	vhost, clientID, _ := strings.Cut(string(position), "\x00")
	at, found := slices.BinarySearch(vhosts, vhost)
	l.vhosts = vhosts[at:]
	if found {
		l.scan.From = clientID
	}
	return l, nil
}

// sessionCursor returns the cursor of a list that begins at a client ID.
func sessionCursor(vhost, clientID string) string {
	return base64.RawURLEncoding.EncodeToString([]byte(vhost + "\x00" + clientID))
}

func (l *sessionList) done() bool { return len(l.vhosts) == 0 }

func (l *sessionList) filtered() bool {
	s := l.scan.Selector
	return len(s.Prefix)+len(s.Text)+len(s.Pattern) > 0 || s.Owner != nil
}

// next returns about n more sessions. It may return none before the list is done.
func (l *sessionList) next(n int) ([]status.Session, error) {
	l.scan.Selector.Tenant = []byte(l.vhosts[0])
	sessions, err := l.c.s.status.ScanSessions(l.c.r.Context(), &l.scan, min(n, maxSessionStep))
	if err == nil && l.scan.Done {
		l.vhosts = l.vhosts[1:]
	}
	return sessions, err
}

// markMissing names the virtual hosts with sessions in a data group that did not answer, and returns
// those groups.
func (l *sessionList) markMissing() (groups []uint32) {
	missing := func(loc kernel.Location) bool { return l.scan.Missing[loc] }
	for loc := range l.scan.Missing {
		groups = append(groups, loc.Group)
	}
	for _, vhost := range l.c.selectedVHosts() {
		if slices.ContainsFunc(l.c.s.status.SessionGroups(vhost), missing) {
			l.c.w.Header().Add(missingVHostsHeader, url.PathEscape(vhost))
		}
	}
	slices.Sort(groups)
	return groups
}

// sendSorted responds with a short list in any order.
func (l *sessionList) sendSorted(q url.Values) error {
	tooMany := badRequest(fmt.Sprintf("more than %d sessions can be listed only in the order of their client IDs; omit sort and sort_reverse, or add a filter", maxSortedSessions))
	if q.Get("cursor") != "" {
		return badRequest("cursor cannot be combined with sort or sort_reverse")
	}

	var sessions []status.Session
	for !l.done() {
		more, err := l.next(maxSortedSessions + 1 - len(sessions))
		if err != nil {
			return err
		}
		sessions = append(sessions, more...)
		if len(sessions) > maxSortedSessions {
			return tooMany
		}
	}

	l.markMissing()
	rows := l.c.describeSessions(sessions, false)
	return list(l.c, rows, func(s *mqttSessionInfo) string { return s.ClientID }, func(s *mqttSessionInfo) any { return s })
}

// sessionPage is RabbitMQ's page object with a cursor.
type sessionPage struct {
	Filtered  int               `json:"filtered_count"`
	ItemCount int               `json:"item_count"`
	Items     []json.RawMessage `json:"items"`
	Page      int               `json:"page"`
	PageCount int               `json:"page_count"`
	PageSize  int               `json:"page_size"`
	Total     int               `json:"total_count"`
	// Cursor continues the list after Items. It is absent at the end.
	Cursor string `json:"cursor,omitempty"`
	// Partial means that the counts are lower bounds, and that Items may be short before the end.
	Partial       bool     `json:"partial,omitempty"`
	MissingGroups []uint32 `json:"missing_data_groups,omitempty"`
}

// readPage returns the sessions of a page and the cursor after them. seen counts them with those
// before and after the page that it has read. With count it reads on while there is time.
func (l *sessionList) readPage(p page, count bool) (sessions []status.Session, cursor string, seen int, err error) {
	first, end := (p.number-1)*p.size, p.number*p.size
	deadline := time.Now().Add(sessionSearchTime)
	for !l.done() && (seen <= end || count) {
		want := end + 1 - seen
		if count {
			want = maxSessionStep
		}
		vhost := l.vhosts[0]
		more, err := l.next(want)
		if err != nil {
			return nil, "", 0, err
		}

		for _, s := range more {
			if seen >= first && seen < end {
				sessions = append(sessions, s)
			} else if seen == end {
				cursor = sessionCursor(s.Tenant, s.ClientID)
			}
			seen++
		}

		// The end of a virtual host is no reason to stop: it may have had few sessions.
		if l.filtered() && !l.done() && l.vhosts[0] == vhost && time.Now().After(deadline) {
			return sessions, cmp.Or(cursor, sessionCursor(vhost, l.scan.From)), seen, nil
		}
	}
	return sessions, cursor, seen, nil
}

func (l *sessionList) sendPage(q url.Values, p page) error {
	if (p.number-1)*p.size > maxSkippedSessions {
		return badRequest(fmt.Sprintf("a page number can skip at most %d sessions; follow the cursor of each page instead", maxSkippedSessions))
	}

	sessions, cursor, seen, err := l.readPage(p, l.filtered() && q.Has("page"))
	if err != nil {
		return err
	}

	out := sessionPage{Items: []json.RawMessage{}, Page: p.number, PageSize: p.size, Cursor: cursor, MissingGroups: l.markMissing()}
	p.filtered = seen
	p.total = seen
	if l.c.hasRole(roleMonitoring) {
		p.total = max(seen, int(l.counts.Sessions))
	}
	if !l.filtered() && (!l.done() || q.Get("cursor") != "") {
		p.filtered = p.total
	}

	out.Partial = len(out.MissingGroups) > 0 || (!l.done() && (l.filtered() || l.counts.Incomplete))
	if err := p.setCount(); err != nil && !out.Partial {
		return err
	}

	columns := columnsOf(q)
	var buf bytes.Buffer
	for _, s := range l.c.describeSessions(sessions, false) {
		row, err := encodeRow(&buf, &s, columns)
		if err != nil {
			return err
		}
		out.Items = append(out.Items, bytes.Clone(row))
	}

	out.Filtered = p.filtered
	out.ItemCount = len(out.Items)
	out.PageCount = p.count
	out.Total = p.total
	return l.c.writeJSON(out)
}

// stream responds with all sessions, and holds about a page of them at a time. If a data group fails
// after the header was sent, it breaks the connection, so that the list does not look complete.
func (l *sessionList) stream(q url.Values) error {
	var sessions []status.Session
	for !l.done() && len(sessions) < maxPage {
		more, err := l.next(maxPage)
		if err != nil {
			return err
		}
		sessions = append(sessions, more...)
	}

	missing := len(l.markMissing())
	setJSONHeaders(l.c.w)
	w := bufio.NewWriterSize(l.c.w, 32<<10)
	w.WriteByte('[')

	columns := columnsOf(q)
	separator := ""
	var buf bytes.Buffer
	for {
		// The timeouts apply to each step. The read timeout would cancel the request.
		control := http.NewResponseController(l.c.w)
		_ = control.SetReadDeadline(time.Now().Add(writeTimeout))
		_ = control.SetWriteDeadline(time.Now().Add(writeTimeout))

		for _, s := range l.c.describeSessions(sessions, false) {
			row, err := encodeRow(&buf, &s, columns)
			if err != nil {
				panic(http.ErrAbortHandler)
			}
			w.WriteString(separator)
			if _, err := w.Write(row); err != nil {
				return nil // the client has disconnected
			}
			separator = ","
		}

		if l.done() {
			break
		}
		var err error
		sessions, err = l.next(maxPage)
		if err != nil || len(l.scan.Missing) > missing {
			panic(http.ErrAbortHandler)
		}
	}

	w.WriteByte(']')
	_ = w.Flush() // the client has disconnected
	return nil
}
