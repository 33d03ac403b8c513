"""Generates entries and requests from a small vocabulary, so that rules often match. Only loopback addresses are dialed."""

import posixpath
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import unquote

from access_policy import KEY, bearer, encoded
from entry_generator import Generator

if TYPE_CHECKING:
    from datacenter import Json
    from recorder import Fields

WORDS = ("a", "b", "A", "ab", "admin")
ODD_SEGMENTS = (
    *("", ".", "..", "...", "..a", "%2e", "%2E%2e", ".%2e", "..;", "a;v=1", "%61", "%41", "%7e", "%20", "%25", "%252e", "%C3%A9", "%c3%a9"),
    *("a%2fb", "a%2Fb", "..%2f", "%5c", "..%5Ca", "a\\b", "..\\a", "%", "%2", "%zz", "%%32%65", "%00", "a+b", "a:b", "@", "*", "[a]", "a|b", "{a}", "^"),
)
QUERIES = ("q=a", "q=ab", "q=", "q", "q=b&q=a", "r=1&q=a", "Q=a", "q=%61", "%71=a", "q=a+b", "q=/../", "q=%2f", "q=a;r=1", "&", "", "q=a?b")
HOSTS = ("a.test", "A.Test", "a.test:80", "a.test.", "b.a.test", "b.test", "127.0.0.1", "[::1]:80")
METHODS = ("GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH")
NAMES = ("x-a", "x-b", "x_a")
VALUES = ("a", "b", "A", "ab", "a,b", "a, b", "")
FORGED = "forged"
"""The forged value that clients send in headers that only a proxy should set."""
PROXY_HEADERS = ("x-user", "x-payload", "x-envoy-original-path", "x-envoy-original-host", "x-envoy-external-address", "x-praetor-fault")

SOURCES = ("127.0.2.1", "127.0.1.1", "127.0.1.2")
"""The clients' addresses. 127.0.0.1 is avoided, since Envoy would append its host's address to `X-Forwarded-For` instead."""
ADDRESSES = ("203.0.113.7", "203.0.113.8", "198.51.100.1", "10.0.0.1", "127.0.1.1", "2001:db8::7", "2001:DB8:0:0:0:0:0:8", "::1", "::ffff:203.0.113.7")
ODD_ADDRESSES = (
    *("", "unknown", "203.0.113.7:5", "203.0.113.07", "203.0.113", "203.0.113.7 10.0.0.1", "203.0.113.0/24", '"203.0.113.7"', "3405803783"),
    *("[2001:db8::7]", "[2001:db8::7]:5", "2001:db8::7%1", "2001:db8::1::7", "::ffff:cb00:7107", "::203.0.113.7", "2001:db8::203.0.113.7"),
)
NETWORKS = ("203.0.113.0/24", "203.0.113.7", "10.0.0.0/8", "127.0.1.0/24", "0.0.0.0/0", "2001:db8::/32", "2001:db8::7", "::/0")

FUTURE = 2**32
PROVIDERS: dict[str, Json] = {
    "plain": {"Audiences": ["shop"]},
    "strict": {"Audiences": ["shop"], "Reject": True, "ClaimsToHeaders": [{"Claim": "role", "Header": "x-user"}]},
    "custom": {
        "Locations": [{"Header": {"Name": "x-token", "Forward": True}}, {"Cookie": {"Name": "session"}}],
        "Forwarding": {"HeaderName": "x-payload"},
    },
}
"""The JWT providers by name, which is also their issuer."""


def signed(issuer: str, key: bytes = KEY, **claims: Json) -> str:
    """A JWT that meets all requirements for its provider, unless `claims` overrides a required claim."""
    return bearer(issuer, key, **{"aud": "shop", "role": "admin", "exp": FUTURE} | claims)["Authorization"].removeprefix("Bearer ")


def presented(provider: str, token: str) -> tuple[str, str]:
    """The header in which a provider expects a token."""
    return ("x-token", token) if provider == "custom" else ("authorization", f"Bearer {token}")


@dataclass
class Sample:
    """One generated request."""

    method: str
    target: str
    host: str
    fields: Fields
    is_http2: bool = False
    source: str = SOURCES[0]

    def may_be_only_slashes(self) -> bool:
        """Whether the path may reduce to slashes only. With `MergeSlashes`, Envoy then yields `//`, and the built-in proxy `/`."""
        path = re.sub(";[^/]*", "", unquote(self.target.partition("?")[0]).replace("\\", "/"))
        return not posixpath.normpath(path).strip("/")


@dataclass
class Round:
    """The randomly generated parts of the config entries for one test round."""

    normalization: Json
    routes: list[Json]
    """The router's routes, as (targets the second callee, match, destination without the service)."""
    trusted_hops: int
    intentions: Json
    """The fields of the callees' intentions apart from their sources."""
    permissions: list[Json]
    listener: Json
    """The policy of the API gateway's listener."""
    rules: list[Json]
    """The API gateway's rules, as (targets the second callee, rule without its services)."""
    ingress: Json
    """The fields of the ingress gateway's service apart from its name."""


class Traffic(Generator):
    """Generates rounds and their requests."""

    def prefix(self) -> str:
        return "/" + "/".join(self.several(lambda: self.pick(*WORDS))[: self.pick(1, 1, 2)]) + self.pick("", "", "/")

    def path_match(self) -> Json:
        regex = self.pick("/a.*", "/[ab]+", ".*/b", "/(a|admin)/[^/]*", ".*%2[fF].*")
        return self.pick({"PathPrefix": self.prefix()}, {"PathPrefix": self.prefix()}, {"PathExact": self.prefix()}, {"PathRegex": regex})

    def header_match(self, *more: Json) -> Json:
        # Generates a header match without commas: only the built-in proxy also matches a repeated header's joined values.
        value = self.pick("a", "b")
        how = self.pick({"Present": True}, {"Exact": value}, {"Prefix": value}, {"Suffix": value}, {"Regex": "a.*"}, *more)
        return {"Name": self.pick(*NAMES), **how} | self.mostly({}, {"Invert": True})

    def changes(self) -> Json:
        return self.pick({"Add": {"x-a": "added"}}, {"Set": {"x-a": "set"}}, {"Remove": ["x-b"]}, {"Set": {"x-c": "%REQ(x-a)%"}})

    def route(self) -> Json:
        query = {"Name": "q"} | self.pick({"Present": True}, {"Exact": "a"}, {"Regex": "a.+"})
        extra = self.pick({}, {}, {"Header": [self.header_match()]}, {"QueryParam": [query]}, {"Methods": ["GET", "PUT"]}, {"CaseInsensitive": True})
        match = (self.path_match() if self.random.random() < 0.7 else {"PathPrefix": "/"}) | extra
        rewrite = {} if "PathRegex" in match else self.some(PrefixRewrite=self.pick("/", "/b", "/new/"))
        return self.pick(False, True), {"HTTP": match}, rewrite | self.some(RequestHeaders=self.changes())

    def requirement(self) -> Json:
        claims = self.pick([], [{"Path": ["role"], "Value": "admin"}], [{"Path": ["role"], "Contains": "admin"}])
        return {"Providers": [{"Name": name, "VerifyClaims": claims} for name in self.random.sample(list(PROVIDERS), self.pick(1, 1, 2))]}

    def condition(self) -> Json:
        header = self.header_match({"Contains": "b"}, {"Exact": "A", "IgnoreCase": True})
        http = self.pick(self.path_match(), self.path_match(), {"Header": [header]}, self.path_match() | {"Methods": ["POST", "GET"]})
        remote = {"RemoteIPs": self.several(lambda: self.pick(*NETWORKS))}
        others = ({"IPs": [self.pick("127.0.1.1", "127.0.1.0/24")]}, {"Hosts": [self.pick("a.test", "*.test")]}, {"JWT": self.requirement()})
        return self.pick({"HTTP": http}, {"HTTP": http}, {"HTTP": http}, remote, remote, *others)

    def permission(self) -> Json:
        conditions = self.condition() | self.pick({}, self.condition())
        # In intentions, a JWT does not narrow a deny rule, so a deny rule without another condition would deny everything.
        action = "allow" if conditions.keys() == {"JWT"} else self.pick("deny", "deny", "allow")
        return {"Action": action} | conditions | self.mostly({}, {"Not": [self.condition()]})

    def access(self) -> list[Json]:
        return [*self.several(self.permission), *self.mostly([{"Action": "allow"}], [{"Action": "allow"} | self.condition()])]

    def rule(self) -> Json:
        how, path = self.pick(("prefix", self.prefix()), ("prefix", self.prefix()), ("prefix", "/"), ("exact", self.prefix()), ("regex", "/[ab]+/.*"))
        header = {"Name": self.pick(*NAMES, "x-user")} | self.pick({"Match": "present"}, {"Match": self.pick("exact", "prefix"), "Value": "a"})
        query = {"Name": "q", "Match": "exact", "Value": "a"}
        match = {"Path": {"Match": how, "Value": path}} | self.pick({}, {}, {"Headers": [header]}, {"Query": [query]}, {"Method": "GET"})
        rewrite = self.mostly({}, {"URLRewrite": {"Path": self.pick("/b", "/new/")}}) if how == "prefix" else {}
        filters = rewrite | self.some(Headers=[self.changes()]) | self.pick({}, {}, {"JWT": self.requirement()}, {"Access": self.access()})
        return self.pick(False, True), {"Matches": [match], "Filters": filters}

    def normalization(self) -> Json:
        return {
            "InsecureDisablePathNormalization": self.mostly(False, True),
            "MergeSlashes": self.pick(False, True),
            "PathWithEscapedSlashesAction": self.pick("KEEP_UNCHANGED", "REJECT_REQUEST", "UNESCAPE_AND_REDIRECT", "UNESCAPE_AND_FORWARD"),
            "HeadersWithUnderscoresAction": self.pick("ALLOW", "REJECT_REQUEST", "DROP_HEADER"),
        }

    def round(self) -> Round:
        listener = self.pick({}, *({"TrustedHops": hops} for hops in (0, 1, 1, 2))) | self.some(Access=self.access())
        return Round(
            normalization=self.normalization(),
            routes=[self.route() for _ in range(6)],
            trusted_hops=self.pick(0, 1, 1, 2),
            intentions=self.pick(*[{}] * 7, {"JWT": self.requirement()}),
            permissions=[self.permission() for _ in range(4)],
            listener=listener | self.mostly({}, {self.pick("Default", "Override"): {"JWT": self.requirement()}}),
            rules=[*(self.rule() for _ in range(5)), (False, {})],
            ingress={"Hosts": self.mostly(["*"], ["a.test", "*.a.test", "b.test"])} | self.some(RequestHeaders=self.changes()),
        )

    def forwarded_for(self) -> Fields:
        def value() -> str:
            entries = [self.mostly(self.pick(*ADDRESSES), *ODD_ADDRESSES) for _ in range(self.random.randint(1, 3))]
            return str(self.pick(",", ", ", ", ", " ,\t").join(entries).strip())

        return [("x-forwarded-for", value()) for _ in range(self.pick(0, 1, 1, 1, 2, 3))]

    def token(self, issuer: str) -> str:
        changes: list[Json] = [{"exp": 1}, {"nbf": FUTURE}, {"aud": "other"}, {"aud": ["other", "shop"]}, {"aud": []}]
        changes += [{"role": "user"}, {"role": ["a", "admin"]}]
        unsigned = f"""{encoded(b'{"alg":"none"}')}.{signed(issuer).split(".")[1]}."""
        invalid = (signed(issuer, b"another key of the same length...."), signed("unknown"), unsigned, "a.b.c", "garbage")
        return str(self.pick(signed(issuer), signed(issuer), self.pick(*invalid, *(signed(issuer, **claims) for claims in changes))))

    def credentials(self) -> tuple[Fields, list[str]]:
        """Generates the headers and query parameters that carry a request's JWTs."""
        issuer = self.pick(*PROVIDERS)
        token = self.token(issuer)
        usual = presented(issuer, token)
        spellings = (f"bearer {token}", token, f"Bearer  {token}", f"Bearer {token} x", f"Bearer {token},Bearer a.b.c")
        odd = self.pick(("cookie", f"session={token}"), ("authorization", self.pick(*spellings)))
        # Send a provider's token in only one location, because the proxies differ otherwise. The built-in proxy requires
        # every token to be valid. Envoy does not, and forwards the claims of each token.
        second = ("authorization", f"Bearer {self.token(self.pick(*PROVIDERS))}")
        fields = self.pick([], [usual], [usual], [usual], [usual], [odd], [odd], [usual, second])
        return ([], [f"access_token={token}"]) if self.random.random() < 0.1 else (fields, [])

    def request(self) -> Sample:
        path = "/" + "/".join(self.mostly(self.pick(*WORDS), *ODD_SEGMENTS) for _ in range(self.random.randint(1, 4)))
        credentials, parameters = self.credentials()
        # When Envoy removes a token from the query, it sorts and re-encodes the other parameters.
        parameters = self.pick([], ["q=a" if parameters else self.pick(*QUERIES)]) + parameters
        fields = [(self.mostly(self.pick("x-a", "x-b"), "x_a", "accept"), self.pick(*VALUES)) for _ in range(self.random.randint(0, 3))]
        fields += self.mostly([], [("cookie", "a=1"), ("cookie", "b=2")], [("x-forwarded-proto", "https")], [("te", "trailers")])
        fields += self.mostly([], [(self.pick(*PROXY_HEADERS), FORGED)]) + self.forwarded_for() + credentials
        target = path + ("?" if parameters else "") + "&".join(parameters)
        return Sample(self.pick(*METHODS), target, self.pick(*HOSTS), fields, self.mostly(False, True), self.pick(*SOURCES))
