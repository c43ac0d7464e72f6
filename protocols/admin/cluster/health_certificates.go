package cluster

import (
	"crypto/x509"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// unitDays has the lengths of RabbitMQ's units of time.
var unitDays = map[string]float64{"days": 1, "weeks": 7, "months": 365.0 / 12, "years": 365}

func checkCertificateExpiry(c *request.Caller, req *api.ExpiryPath) (*api.HealthCheck, error) {
	within, err := strconv.Atoi(req.Within)
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		return nil, rest.BadRequest("Invalid expiration value.")
	}

	unit, ok := unitDays[strings.ToLower(req.Unit)]
	if !ok {
		return nil, rest.BadRequest("Time unit not recognised. Supported units: days, weeks, months, years.")
	}

	var listeners []request.TLSListener
	if c.Config.TLSListeners != nil {
		listeners = c.Config.TLSListeners()
	}
	days := float64(within) * unit
	var expiring []api.ExpiringListener

	for _, l := range listeners {
		e := api.ExpiringListener{
			Node:          request.NodeName(c.NodeID),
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
