package config

import (
	"strings"
	"testing"
)

func TestNamedIssuerSections(t *testing.T) {
	l, problems := load(t, `
oidc: {issuer: "https://a.example.com", tenants: ["*"]}
oidc.partner-eu: {issuer: "https://b.example.com", tenants: [eu], client_id: console}
`, []string{"TRIVIUM_OIDC_PARTNER_EU_CLIENT_SECRET=hidden"}, nil)

	if len(problems) > 0 {
		t.Fatal(problems)
	}

	all := l.Config.Issuers()
	if len(all) != 2 || all[0].Name != "oidc" || all[1].Name != "partner-eu" ||
		all[1].Audience != "trivium" || all[1].ClientSecret != "hidden" {
		t.Errorf("got issuers %+v, want oidc and partner-eu with its default audience and its secret", all)
	}

	var shown strings.Builder
	if err := l.WriteYAML(&shown); err != nil || !strings.Contains(shown.String(), "\noidc.partner-eu:\n") ||
		strings.Contains(shown.String(), "hidden") {
		t.Errorf("got %v and\n%s\nwant the named section without its secret", err, &shown)
	}
}

func TestIssuerProblems(t *testing.T) {
	for text, setting := range map[string]string{
		`oidc: {issuer: "http://example.com"}`:                                    "oidc.issuer",
		`oidc: {client_id: console}`:                                              "oidc.issuer",
		`oidc: {issuer: "https://a", audience: ""}`:                               "oidc.audience",
		`oidc: {issuer: a, jwks_url: "http://example.com"}`:                       "oidc.jwks_url",
		`oidc: {issuer: a, keys_file: /missing}`:                                  "oidc.keys_file",
		`oidc.local: {issuer: "https://a"}`:                                       "oidc.local.name",
		`{oidc.a: {issuer: "https://a", tags: x}, oidc.b: {issuer: "https://a"}}`: "oidc.b.issuer",
	} {
		if _, problems := load(t, text, nil, nil); len(problems) == 0 || problems[0].Setting != setting || problems[0].Warning {
			t.Errorf("%s: got problems %v, want an error for %s", text, problems, setting)
		}
	}
}
