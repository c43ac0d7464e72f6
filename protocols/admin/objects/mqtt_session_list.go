package objects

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
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// A virtual host may have a million sessions, so no request holds all of them.
const (
	// maxSortedSessions limits a list that is not in key order (virtual host, then client ID), because such a list is
	// sorted in memory.
	maxSortedSessions = 5000
	// maxSkippedSessions limits the sessions before a page that is addressed by its number.
	maxSkippedSessions = 100_000
	// sessionSearchTime is how long a page searches for sessions that match its filters.
	sessionSearchTime = 120 * time.Millisecond
	// maxSessionStep limits the sessions that one step of a scan asks for.
	maxSessionStep = 5000
	// SessionListMemory is reserved for a step of a scan and the descriptions of a page.
	SessionListMemory = 4 << 20
	// maxListedFilterBytes limits the filters of one session in a list.
	maxListedFilterBytes = 4 << 10
	// subscriptionStep is the number of subscriptions from which no further session is added to one request for filters.
	subscriptionStep = 128
)

// SessionList reads the sessions that a request selects, by virtual host and client ID.
type SessionList struct {
	c      *request.Caller
	req    *api.ListMQTTSessionsRequest
	vhosts []string // the virtual hosts left to read, ascending; scan reads the first
	scan   status.SessionScan
	counts status.SessionCounts
}

func listMQTTSessions(c *request.HTTPCaller, req *api.ListMQTTSessionsRequest) error {
	options := c.Options
	if req.Cursor != nil && options.Page == nil {
		options.Page = new(1)
	}
	p, err := c.Pagination(options)
	if err != nil {
		return err
	}
	if err := c.Reserve(SessionListMemory); err != nil {
		return err
	}

	l, err := NewSessionList(c.Caller, req, options)
	if err != nil {
		return err
	}

	inKeyOrder := options.Sort == "" || (options.Sort == "client_id" && len(l.vhosts) <= 1)
	switch {
	case !inKeyOrder || options.SortReverse:
		return l.sendSorted()
	case p.Requested:
		return l.sendPage(p)
	}
	return l.stream(c.Writer)
}

// NewSessionList returns a cursor over the MQTT sessions that req and options select.
func NewSessionList(c *request.Caller, req *api.ListMQTTSessionsRequest, options api.ListOptions) (*SessionList, error) {
	selector := &sessionpb.Selector{Prefix: []byte(req.Prefix)}
	if _, err := rest.NameFilter(options); err != nil {
		return nil, err
	}

	if name := options.Name; name != "" && options.UseRegex {
		selector.Pattern = []byte("(?i)" + name)
	} else {
		selector.Text = []byte(name)
	}
	if req.User != "" {
		selector.Owner = []byte(req.User)
	}

	vhosts := slices.Sorted(slices.Values(c.SelectedVHosts(req.VHost)))
	if !c.HasRole(api.RoleMonitoring) {
		owner := cmp.Or(req.User, c.User.Name)
		selector.Owner = []byte(owner)
		vhosts = slices.DeleteFunc(vhosts, func(vhost string) bool { return !canSee(c, owner, vhost) })
	}

	position, err := base64.RawURLEncoding.DecodeString(request.ValueOf(req.Cursor))
	if err != nil {
		return nil, rest.BadRequest("cursor must be the cursor of an earlier response")
	}

	l := &SessionList{c: c, req: req, counts: c.Status.CountSessions(c.Ctx, vhosts...)}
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

func (l *SessionList) Done() bool { return len(l.vhosts) == 0 }

func (l *SessionList) filtered() bool {
	s := l.scan.Selector
	return len(s.Prefix)+len(s.Text)+len(s.Pattern) > 0 || s.Owner != nil
}

// Next returns about n more sessions. It may return none before the list is done.
func (l *SessionList) Next(n int) ([]status.Session, error) {
	l.scan.Selector.Tenant = []byte(l.vhosts[0])
	sessions, err := l.c.Status.ScanSessions(l.c.Ctx, &l.scan, min(n, maxSessionStep))
	if err == nil && l.scan.Done {
		l.vhosts = l.vhosts[1:]
	}
	return sessions, err
}

// describe returns the rows of sessions. A session can have megabytes of filters, so those are read in small steps.
func (l *SessionList) describe(sessions []status.Session) []api.MQTTSession {
	rows := DescribeSessions(l.c, sessions, false)
	for left := rows; l.req.Filters && len(left) > 0; {
		n := 0
		for subscriptions := 0; n < len(left) && subscriptions < subscriptionStep; n++ {
			subscriptions += left[n].Subscriptions
		}
		l.addFilters(left[:n])
		left = left[n:]
	}
	return rows
}

// addFilters sets the Filters of rows.
func (l *SessionList) addFilters(rows []api.MQTTSession) {
	var sessions []status.Session
	var subscribers []*api.MQTTSession // parallel to sessions
	for i := range rows {
		if s, ok := l.c.Status.Session(rows[i].VHost, rows[i].ClientID); ok && rows[i].Subscriptions > 0 {
			sessions = append(sessions, s)
			subscribers = append(subscribers, &rows[i])
		}
	}

	l.c.Status.DescribeSessions(l.c.Ctx, sessions, true)
	for i, row := range subscribers {
		s := &sessions[i]
		row.Incomplete = row.Incomplete || s.Err != nil
		if !canSeeSession(l.c, s) { // another user may have taken the client ID meanwhile
			continue
		}

		room := maxListedFilterBytes
		for _, sub := range s.Description.GetSubscriptions() {
			if sub.Group == nil && len(sub.Filter) <= room {
				row.Filters = append(row.Filters, string(sub.Filter))
				room -= len(sub.Filter)
			}
		}
	}
}

// markMissing adds MissingVHostsHeader for each virtual host with sessions in a data group that did not answer. It
// returns those data groups.
func (l *SessionList) markMissing() (groups []uint32) {
	missing := func(loc kernel.Location) bool { return l.scan.Missing[loc] }
	for loc := range l.scan.Missing {
		groups = append(groups, loc.Group)
	}
	for _, vhost := range l.c.SelectedVHosts(l.req.VHost) {
		if slices.ContainsFunc(l.c.Status.SessionGroups(vhost), missing) {
			l.c.Header().Add(request.MissingVHostsHeader, url.PathEscape(vhost))
		}
	}
	slices.Sort(groups)
	return groups
}

// sendSorted reads up to maxSortedSessions sessions, and responds with them in the requested order.
func (l *SessionList) sendSorted() error {
	tooMany := rest.BadRequest(fmt.Sprintf(
		"more than %d sessions can be listed only in the order of their client IDs; omit sort and sort_reverse, or add a filter",
		maxSortedSessions))
	if request.ValueOf(l.req.Cursor) != "" {
		return rest.BadRequest("cursor cannot be combined with sort or sort_reverse")
	}

	var sessions []status.Session
	for !l.Done() {
		more, err := l.Next(maxSortedSessions + 1 - len(sessions))
		if err != nil {
			return err
		}
		sessions = append(sessions, more...)
		if len(sessions) > maxSortedSessions {
			return tooMany
		}
	}

	l.markMissing()
	rows := l.describe(sessions)
	// This order decides between rows that are equal in the sort column.
	slices.SortStableFunc(rows, func(a, b api.MQTTSession) int { return rest.CompareNames(a.ClientID, b.ClientID) })
	return rest.Items(rows, func(s *api.MQTTSession) string { return s.ClientID }).Send(l.c.Request)
}

// readPage returns the sessions of a page and the cursor after them. seen is the number of sessions read, including
// those before and after the page. If count is set, readPage keeps reading past the page to count the matches, until
// sessionSearchTime has passed.
func (l *SessionList) readPage(p rest.Pagination, count bool) (sessions []status.Session, cursor string, seen int, err error) {
	first, end := (p.Number-1)*p.Size, p.Number*p.Size
	deadline := time.Now().Add(sessionSearchTime)
	for !l.Done() && (seen <= end || count) {
		want := end + 1 - seen
		if count {
			want = maxSessionStep
		}
		vhost := l.vhosts[0]
		more, err := l.Next(want)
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
		if l.filtered() && !l.Done() && l.vhosts[0] == vhost && time.Now().After(deadline) {
			return sessions, cmp.Or(cursor, sessionCursor(vhost, l.scan.From)), seen, nil
		}
	}
	return sessions, cursor, seen, nil
}

func (l *SessionList) sendPage(p rest.Pagination) error {
	// Sessions can only be read in order, so a page number costs reading all the sessions before it.
	if (p.Number-1)*p.Size > maxSkippedSessions {
		return rest.BadRequest(fmt.Sprintf("a page number can skip at most %d sessions; follow the cursor of each page instead",
			maxSkippedSessions))
	}

	sessions, cursor, seen, err := l.readPage(p, l.filtered() && l.c.Options.Page != nil)
	if err != nil {
		return err
	}

	out := api.Page[json.RawMessage]{
		Items:         []json.RawMessage{},
		Page:          p.Number,
		PageSize:      p.Size,
		Cursor:        cursor,
		MissingGroups: l.markMissing(),
	}
	p.Filtered = seen
	p.Total = seen
	// The cluster's count includes the sessions of all users, so only monitors get it.
	if l.c.HasRole(api.RoleMonitoring) {
		p.Total = max(seen, int(l.counts.Sessions))
	}
	// Without a filter, the total is the better figure if this request has not read the list from start to
	// end.
	if !l.filtered() && (!l.Done() || request.ValueOf(l.req.Cursor) != "") {
		p.Filtered = p.Total
	}

	out.Partial = len(out.MissingGroups) > 0 || (!l.Done() && (l.filtered() || l.counts.Incomplete))
	// The counts of a partial list are too low, so a page beyond them may well exist.
	if err := p.SetCount(); err != nil && !out.Partial {
		return err
	}

	encoder := rest.NewRowEncoder(l.c.Options.Columns)
	for _, s := range l.describe(sessions) {
		row, err := encoder.Encode(&s)
		if err != nil {
			return err
		}
		out.Items = append(out.Items, bytes.Clone(row))
	}

	out.Filtered = p.Filtered
	out.ItemCount = len(out.Items)
	out.PageCount = p.Count
	out.Total = p.Total
	return l.c.Respond(out)
}

// stream responds with all sessions, and holds about a page of them at a time. If a data group fails
// after the header was sent, it breaks the connection, so that the list does not look complete.
func (l *SessionList) stream(to http.ResponseWriter) error {
	var sessions []status.Session
	for !l.Done() && len(sessions) < rest.MaxPageSize {
		more, err := l.Next(rest.MaxPageSize)
		if err != nil {
			return err
		}
		sessions = append(sessions, more...)
	}

	missing := len(l.markMissing())
	rest.SetJSONHeaders(to)
	w := bufio.NewWriterSize(to, 32<<10)
	w.WriteByte('[')

	encoder := rest.NewRowEncoder(l.c.Options.Columns)
	separator := ""
	for {
		// The timeouts apply to each step. The read timeout would cancel the request.
		control := http.NewResponseController(to)
		_ = control.SetReadDeadline(time.Now().Add(rest.WriteTimeout))
		_ = control.SetWriteDeadline(time.Now().Add(rest.WriteTimeout))

		for _, s := range l.describe(sessions) {
			row, err := encoder.Encode(&s)
			if err != nil {
				panic(http.ErrAbortHandler)
			}
			w.WriteString(separator)
			if _, err := w.Write(row); err != nil {
				return nil // the client has disconnected
			}
			separator = ","
		}

		if l.Done() {
			break
		}
		var err error
		sessions, err = l.Next(rest.MaxPageSize)
		if err != nil || len(l.scan.Missing) > missing {
			panic(http.ErrAbortHandler)
		}
	}

	w.WriteByte(']')
	_ = w.Flush() // the client has disconnected
	return nil
}
