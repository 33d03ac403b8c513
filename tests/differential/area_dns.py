"""DNS queries for services, nodes, prepared queries and addresses."""

from area_catalog import QUERIES, deregister, query_write, register_valid
from steps import NODES, SERVICES, TAGS, Dice, Step


def lookup(r: Dice) -> Step:
    name, tag, query = r.choice(SERVICES), r.choice(TAGS), r.choice([*QUERIES, "qweb", "$Q0"])
    domain = r.weighted((8, "consul"), (3, "dc1.consul"), (1, "dc1.dc.consul"), (1, "dc9.consul"))
    kind, question = r.weighted(
        (6, ("service", f"{name}.service.{domain}")),
        (2, ("tag", f"{tag}.{name}.service.{domain}")),
        (2, ("RFC 2782", f"_{name}._{r.one(tag, 'tcp')}.{r.one('service.', '')}{domain}")),
        (2, ("connect", f"{name}.connect.{domain}")),
        (3, ("node", f"{r.choice(NODES)}.node.{domain}")),
        (3, ("query", f"{r.one(query, query, f'_{query}._tcp')}.query.{domain}")),
        (1, ("address", f"{r.one('0a010009', '20010db8' + '0' * 23 + '9', '0a01')}.addr.{domain}")),
    )
    record = r.weighted((4, "A"), (4, "SRV"), (2, "AAAA"), (2, "ANY"), (1, "TXT"), (1, "CNAME"), (1, "MX"))
    if r.chance(0.1):
        kind, question, record = "reverse", f"{r.one('1.0.0.10', '2.0.0.10', '9.0.1.10')}.in-addr.arpa", "PTR"
    return Step(f"DNS {kind} {record}", "DNS", question.upper() if r.chance(0.1) else question, record)


def dns(r: Dice) -> Step:
    return r.weighted((5, register_valid), (2, query_write), (1, deregister), (16, lookup))(r)
