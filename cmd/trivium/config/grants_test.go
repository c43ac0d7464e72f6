package config

import "testing"

func TestGrantsBeyondTheListedTenantsAndUnusedProxiesAreReported(t *testing.T) {
	const backend = `user_path: "https://a", vhost_path: "https://a", resource_path: "https://a", topic_path: "https://a"`
	for text, want := range map[string]string{
		`oidc: {issuer: "https://a", tenants: [a], tags: ["*"]}`:           "error oidc.tags",
		`auth_http: {` + backend + `, tenants: [a], tags: ["admin*"]}`:     "error auth_http.tags",
		`oidc: {issuer: "https://a", tenants: [a], tags: [monitoring]}`:    "warning oidc.tags",
		`oidc: {issuer: "https://a", tenants: [a], tags: [management]}`:    "",
		`oidc: {issuer: "https://a", tenants: ["*"], tags: ["*"]}`:         "",
		`{mqtt: {proxy_protocol: required}, proxy: {trusted: [10.0.0.1]}}`: "",
		`proxy: {trusted: [10.0.0.1], header: x-forwarded-for}`:            "",
		`proxy: {trusted: [10.0.0.1]}`:                                     "warning proxy.header",
	} {
		got := ""
		if _, problems := load(t, text, nil, nil); len(problems) > 0 {
			got = "error " + problems[0].Setting
			if problems[0].Warning {
				got = "warning " + problems[0].Setting
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
