"""A small log in XES, and its events."""

LOG = """\
<?xml version="1.0" encoding="UTF-8"?>
<log xes.version="1.0" xmlns="http://www.xes-standard.org/">
  <extension name="Concept" prefix="concept" uri="http://www.xes-standard.org/concept.xesext"/>
  <global scope="event"><string key="concept:name" value="none"/></global>
  <string key="concept:name" value="the log"/>
  <trace>
    <string key="concept:name" value="A-1"/>
    <string key="channel" value="Internet"/>
    <event>
      <string key="concept:name" value="Created"/>
      <date key="time:timestamp" value="2026-03-02T09:15:00.000+01:00"/>
      <float key="amount" value="10.5"/> <int key="items" value="3"/> <boolean key="gift" value="true"/>
      <float key="discount" value="NaN"/>
      <list key="parts"><values><string key="part" value="a"/><string key="part" value="b"/></values></list>
      <string key="by" value="Müller"><string key="role" value="clerk"/></string>
    </event>
    <event>
      <string key="concept:name" value="Paid"/>
      <date key="time:timestamp" value="2026-03-02T10:00:00+01:00"/>
    </event>
  </trace>
</log>
"""

EVENTS = [
    (
        "A-1",
        "Created",
        "2026-03-02T09:15:00+01:00",
        {
            "case:channel": "Internet",
            "amount": 10.5,
            "items": 3,
            "gift": True,
            "parts": [{"part": "a"}, {"part": "b"}],
            "by": {"value": "Müller", "attributes": {"role": "clerk"}},
        },
    ),
    ("A-1", "Paid", "2026-03-02T10:00:00+01:00", {"case:channel": "Internet"}),
]
