"""Sends the requests of a test episode to a Consul or Praetor datacenter."""

import json
import re
from http import HTTPStatus
from typing import TYPE_CHECKING

import answers
from answers import Answer
from steps import CREATES, Step, fixed_id

if TYPE_CHECKING:
    from datacenters import Datacenter, Response

UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
NO_SUCH_ID = fixed_id(0xFFFFFFFF)


class Player:
    """Resets the datacenter, and translates between its generated IDs and the placeholders of steps."""

    def __init__(self, datacenter: Datacenter, agent: str) -> None:
        datacenter.reset()
        self.network = datacenter.network
        self.agent = datacenter.agents[agent]
        self.created: dict[str, list[str]] = {letter: [] for letter in CREATES.values()}
        self.dns_token: str | None = None

    def modify_index(self, path: str) -> int:
        response = self.agent.send("GET", "/v1/" + path)
        found = json.loads(response.text) if response.status == HTTPStatus.OK else None
        record = found[0] if isinstance(found, list) else found or {}
        return int((record["Node"] if path.startswith("catalog/node/") and record else record).get("ModifyIndex", 0))

    def fill(self, text: str) -> str:
        """Substitutes actual values for a request's placeholders. In JSON, an index placeholder becomes a number."""

        def created(match: re.Match[str]) -> str:
            ids, n = self.created[match[1]], int(match[2])
            return ids[n] if n < len(ids) else NO_SUCH_ID

        text = re.sub(r"\$I\(([^)]*)\)", lambda match: str(self.modify_index(json.loads(f'"{match[1]}"'))), text)
        text = re.sub(r'(Index": )"(\d+)"', r"\1\2", text)
        return re.sub(r"\$([A-Z])(\d)", created, text)

    def rename(self, text: str) -> str:
        """Replaces server-generated IDs and agent addresses with stable placeholders."""
        names = {uuid: f"${letter}{n}" for letter, ids in self.created.items() for n, uuid in enumerate(ids)}

        def name(match: re.Match[str]) -> str:
            return match[0] if match[0][8:14] == "-0000-" and match[0][-12:-1] == "0" * 11 else names.get(match[0].lower(), "(generated)")

        return UUID.sub(name, text).replace(self.network + ".", "127.0.0.")

    def send(self, step: Step) -> Response:
        return self.agent.send(step.method, self.fill(step.path), None if step.body is None else self.fill(step.body).encode(), step.token)

    def read(self, step: Step, response: Response) -> Answer:
        text, filtered = self.rename(response.text), "X-Consul-Results-Filtered-By-ACLs" in response.headers
        is_ok = response.status == HTTPStatus.OK
        body, error = (text, "") if is_ok else (None, text[:600])
        if text and response.headers.get_content_type() == "application/json":
            body = answers.of_json(step.label, text)
        return Answer(response.status, body, filtered, error, has_index=is_ok and response.change_index > 0)

    def play(self, step: Step) -> Answer:
        if step.method == "DNS":
            if self.dns_token != step.token:
                self.agent.use_for_dns(step.token)
                self.dns_token = step.token
            return answers.of_dns(self.agent.lookup(self.fill(step.path), step.body or ""), self.rename)
        response = self.send(step)
        if step.label in CREATES and response.status == HTTPStatus.OK:
            self.created[CREATES[step.label]].append(json.loads(response.text)["ID"])
        return self.read(step, response)
