"""A provider's billing system, with a client that is generated from the OpenAPI document.

Arguments: the API's URL, a token, a step, and the step's values. Each change is sent twice, as after a lost answer.
"""

import json
import sys

from holdfast_client import AuthenticatedClient, models
from holdfast_client.api.operator import (
    add_account, erase_domain, find_domains, list_usage, make_sign_in_link, order_domain, read_domain, read_erasure,
    read_zone, remove_domain, resume_domain, set_plan, suspend_domain,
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


STEPS = {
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
