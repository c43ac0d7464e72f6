package admin

import (
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// TLSListener describes a socket that uses TLS, and the certificates that it has loaded.
type TLSListener struct {
	Protocol string
	Address  string // host:port
	CertFile string
	Chain    [][]byte // the certificate and its intermediates, in DER
	CAFile   string   // several paths are separated by commas
	CAs      [][]byte // the CAs that verify peers, in DER
}

// unitDays has the lengths of RabbitMQ's units of time.
var unitDays = map[string]float64{"days": 1, "weeks": 7, "months": 365.0 / 12, "years": 365}

func checkCertificateExpiry(c *caller, req *api.ExpiryPath) (*api.HealthCheck, error) {
	within, err := strconv.Atoi(req.Within)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return nil, rest.BadRequest("Invalid expiration value.")
	}

	unit, ok := unitDays[strings.ToLower(req.Unit)]
	if !ok {
		return nil, rest.BadRequest("Time unit not recognised. Supported units: days, weeks, months, years.")
	}

	var listeners []TLSListener
	if c.s.cfg.TLSListeners != nil {
		listeners = c.s.cfg.TLSListeners()
	}
	days := float64(within) * unit
	var expiring []api.ExpiringListener

	for _, l := range listeners {
		e := api.ExpiringListener{
			Node:          nodeName(c.s.id),
			Protocol:      l.Protocol,
			CertFile:      l.CertFile,
			CAFile:        l.CAFile,
			CertExpiresOn: expiriesWithin(l.Chain, days),
			CAExpiresOn:   expiriesWithin(l.CAs, days),
		}
		if len(e.CertExpiresOn)+len(e.CAExpiresOn) == 0 {
			continue
		}
		host, port, _ := net.SplitHostPort(l.Address) // the address is bound, so it is valid
		e.Interface = host
		e.Port, _ = strconv.Atoi(port)
		expiring = append(expiring, e)
	}
	if len(expiring) == 0 {
		return passed(), nil
	}
	return &api.HealthCheck{Status: api.CheckFailed, Reason: "Certificates expiring", Expired: expiring}, nil
}

// expiriesWithin returns the times in UTC, sorted, of the certificates that expire within the given number of days.
func expiriesWithin(certificates [][]byte, days float64) []string {
	const secondsPerDay = 24 * 60 * 60
	deadline := float64(time.Now().Unix()) + days*secondsPerDay // a time.Duration ends at 292 years
	times := []string{}
	for _, der := range certificates {
		if c, err := x509.ParseCertificate(der); err == nil && float64(c.NotAfter.Unix()) < deadline {
			times = append(times, c.NotAfter.UTC().Format(time.DateTime))
		}
	}
	slices.Sort(times)
	return times
}

// certificates returns when each file of certificates that this node has loaded stops being usable. A chain is unusable
// once its earliest certificate expires. A file of CAs is unusable only once its latest certificate expires, because a
// rotation leaves old CAs in the file.
func (s *Server) certificates() (list []*statuspb.Certificate) {
	if s.cfg.TLSListeners == nil {
		return nil
	}

	add := func(file string, certificates [][]byte, pick func([]int64) int64) {
		if slices.ContainsFunc(list, func(c *statuspb.Certificate) bool { return string(c.File) == file }) {
			return
		}
		var expiries []int64
		for _, der := range certificates {
			if c, err := x509.ParseCertificate(der); err == nil {
				expiries = append(expiries, c.NotAfter.Unix())
			}
		}
		if len(expiries) > 0 {
			list = append(list, &statuspb.Certificate{File: []byte(file), Expires: pick(expiries)})
		}
	}

	for _, l := range s.cfg.TLSListeners() {
		add(l.CertFile, l.Chain, slices.Min)
		add(l.CAFile, l.CAs, slices.Max)
	}
	return list
}
