"""A provider's billing system, with a client that is generated from the OpenAPI document.

Arguments: the API's URL, a token, a step, and the step's values. Each change is sent twice, as after a lost answer.
"""

import json
import sys

from holdfast_client import AuthenticatedClient, models
from holdfast_client.api.operator import (
    add_account, begin_signing, cancel_domain, change_account, change_domain, erase_domain, find_domains, list_usage,
    make_sign_in_link, order_domain, read_claim, read_domain, read_erasure, read_usage, read_zone, remove_account,
    remove_domain, resume_domain, set_plan, set_recipients, set_target, set_tls, suspend_domain,
)

DOMAIN, ACCOUNT, REFERENCE = "shop.test", "ann@shop.test", "service-4711"
url, token, step, *values = sys.argv[1:]
client = AuthenticatedClient(base_url=url, token=token, verify_ssl=False)


def call(operation, *arguments, **named):
    answer = operation.sync_detailed(*arguments, client=client, **named)
    assert answer.status_code == 200, answer.content
    return answer.parsed


def twice(operation, *arguments, **named):
    call(operation, *arguments, **named)
    return call(operation, *arguments, **named)


def order(primary: str, directory: str, login: str, secret: str, pin: str):
    twice(set_plan, "basic", body=models.PlanTerms(currency="EUR", price=500, settings=models.Settings(lifetime="2d")))
    source = models.NewSource(url=directory, login=login, secret=secret, pin=pin, private=True)
    body = models.Order(name=DOMAIN, reference=REFERENCE, primary=primary, plan="basic", source=source)
    domain = twice(order_domain, body=body)
    twice(add_account, body=models.NewAccount(name=ACCOUNT, domains=[DOMAIN], reference=REFERENCE))
    return domain


def first_order(primary: str):
    assert not twice(set_plan, "basic", body=models.PlanTerms(currency="EUR", price=500)).warnings
    small = twice(set_plan, "small", body=models.PlanTerms(currency="EUR", settings=models.Settings(quota="10240")))
    assert "only 10.24 kB" in small.warnings[0]
    twice(set_plan, "large", body=models.PlanTerms(currency="EUR", price=5000, settings=models.Settings(keep_delivered="2d")))
    domain = twice(order_domain, body=models.Order(name=DOMAIN, reference=4711, primary=primary, plan="large"))
    twice(add_account, body=models.NewAccount(name=ACCOUNT, domains=[DOMAIN], reference=4711))
    return domain


def first_steps():
    assert twice(set_target, DOMAIN, body=models.NewTarget(address="https://hooks.example/a", format_="teams")).secret
    twice(set_recipients, DOMAIN, body=models.ListChange(add=["ann"], mode="listed"))
    twice(set_tls, DOMAIN, body=models.Encryption(tls=models.Tls.REQUIRED))
    assert len(twice(begin_signing, DOMAIN).keys) == 1
    return call(read_zone, DOMAIN)


def hand_over(name: str):
    """A domain that an operator has added becomes the customer's second one."""
    twice(change_domain, name, body=models.DomainChange(reference="4712", plan="basic"))
    both = models.AccountChange(domains=[DOMAIN, name])
    stranger = change_account.sync_detailed(ACCOUNT, client=client, body=models.AccountChange(domains=[name]), reference="4712")
    assert stranger.status_code == 409, stranger.content
    twice(change_account, ACCOUNT, body=both, reference="4712", account_reference="4711")
    return call(find_domains, reference="4712")


def leave():
    cancelled = twice(cancel_domain, DOMAIN, reference="4711")
    assert not twice(remove_account, ACCOUNT, reference="4711").removed, "the second domain needs it"
    return cancelled


def other_order(reference: str, plan: str):
    body = models.Order(name=DOMAIN, reference=reference, primary="mail.shop.test", plan=plan)
    return order_domain.sync_detailed(client=client, body=body).parsed


STEPS = {
    "first order": first_order,
    "first steps": first_steps,
    "hand over": hand_over,
    "change plan": lambda plan: twice(change_domain, DOMAIN, body=models.DomainChange(plan=plan), reference="4711"),
    "stop": lambda: twice(suspend_domain, DOMAIN, reference="4711"),
    "leave": leave,
    "other order": other_order,
    "claim": lambda reference: call(read_claim, DOMAIN, reference=reference),
    "bill": lambda month, reference: call(read_usage, DOMAIN, month=month, reference=reference),
    "order": order,
    "read": lambda: call(read_domain, DOMAIN),
    "red": lambda: call(find_domains, state="red", plan="basic"),
    "zone": lambda: call(read_zone, DOMAIN),
    "link": lambda: call(make_sign_in_link, ACCOUNT, reference=REFERENCE),
    "suspend": lambda: twice(suspend_domain, DOMAIN, reference=REFERENCE),
    "resume": lambda: twice(resume_domain, DOMAIN, reference=REFERENCE),
    "cancel": lambda: twice(remove_domain, DOMAIN, reference=REFERENCE),
    "erase": lambda: twice(erase_domain, DOMAIN, reference=REFERENCE),
    "erasure": lambda: call(read_erasure, DOMAIN, reference=REFERENCE),
    "bills": lambda month: call(list_usage, month=month),
}
print(json.dumps(STEPS[step](*values).to_dict()))
